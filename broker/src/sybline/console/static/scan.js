// Message filters as the search box writes them, and the calls that scan a queue with one.
import { link, parameter } from "./address.js";
import { call } from "./api.js";
import { messages } from "./dom.js";
import { inJobWords, inWords } from "./words.js";

const RETRIES_MAX = 20; // For a member that runs its maximum of scans.
const RETRY_MS = 500;
const FIELDS = {
  job: "job",
  id: "job_id",
  group: "group",
  error: "error",
  "error-type": "error_type",
  cause: "cause",
  reason: "reason",
  session: "session",
  "job-state": "job_state",
};
export const TIMES = ["since", "until"];
const UNITS_MS = { s: 1000, m: 60_000, min: 60_000, h: 3_600_000, d: 86_400_000 };
const SYNONYMS = { task: "job", actor: "job", tenant: "group" };
const STATE_NAMES = { unacked: "leased", parked: "waiting" }; // The API has other names for these than the manual.
export const STATES = ["ready", "unacked", "delayed", "scheduled", "blocked", "parked", "retained"];
export const PHASES = {
  waiting: ["ready", "blocked", "scheduled", "delayed"],
  running: ["unacked"],
  retrying: [],
  failed: [],
  done: [],
  cancelled: [],
};
export const REASONS = {
  delivery_limit: "reached max attempts",
  discarded: "rejected by a consumer",
  expired: "expired",
  overflow: "dropped from a full queue",
};
export const KEYS = [...Object.keys(FIELDS), ...TIMES, "state", "header", "queue"];
const KEY = [...KEYS, ...Object.keys(SYNONYMS)].join("|");
const QUOTED = String.raw`"(?:[^"\\]|\\.)*"`;
// A quoted text comes first, so that no key is found inside it.
const TERM = new RegExp(String.raw`(?:^|\s)(?:${QUOTED}|(${KEY}):(?:\s+(?!\s|(?:${KEY}):))?(${QUOTED}|\S*))`, "g");
const BIDI_ESCAPE = /\\u(?:061c|200[ef]|202[a-e]|206[6-9])/g; // As `visible` shows these characters.
const WORD = new RegExp(String.raw`${QUOTED}(?!\S)|\S+`, "g");

const toState = (label) => `MESSAGE_STATE_${(STATE_NAMES[label] ?? label).toUpperCase()}`;

/** Return a state of the API as the manual calls it. */
export const labelOf = (state) => STATES.find((label) => toState(label) === state);

/** Say in words why a message is in a dead-letter queue. */
export const explain = (reason) => REASONS[reason] ?? (reason || "published here");

const toReason = (text) =>
  Object.keys(REASONS).find((reason) => [REASONS[reason], inJobWords(REASONS[reason])].includes(text)) ?? text;

/** Return a value as the search box takes it. */
export const quote = (value) => (/^[^\s"\\\p{C}]+$/u.test(value) ? value : JSON.stringify(value));

/** Return one condition for the search box: term("group", "acme"). */
export const term = (key, value) => `${key}:${quote(value)}`;

/** Return the address of a queue's page that searches its messages. */
export const pathOfSearch = (name, q, vhost) => link("queues", { name, q, vhost });

/** Return the address of a search of all queues. */
export const pathOfWideSearch = (q, vhost) => link("search", { q, vhost });

function unquote(text) {
  try {
    return new RegExp(`^${QUOTED}$`).test(text) ? JSON.parse(text) : text.replace(BIDI_ESCAPE, (each) => JSON.parse(`"${each}"`));
  } catch {
    throw new Error(`${text} has an unknown escape. Write a backslash twice.`);
  }
}

/** Return the key that a written one stands for. */
export const keyOf = (written) => (Object.hasOwn(SYNONYMS, written) ? SYNONYMS[written] : written);

/**
 * Return the parts of a search: its `terms` as [key, value], and the other `text`, also as `words`.
 * A `doubtfulKey` may be part of a pasted error, as in `unknown tenant: acme`.
 */
export function splitSearch(search) {
  const terms = [];
  function take(whole, key, value) {
    if (!key) return whole;
    if (!unquote(value)) throw new Error(`${key}: needs a value.`);
    terms.push([keyOf(key), unquote(value)]);
    return "";
  }
  const text = search.replaceAll(TERM, take).trim(),
    words = (text.match(WORD) ?? []).map(unquote).filter(Boolean),
    spaced = [...search.matchAll(TERM)].find(([whole, key]) => key && /^\s*[\w-]+:\s/.test(whole));
  return { terms, text: unquote(text), words, doubtfulKey: text && spaced?.[1] };
}

/** Return a search without its conditions on these keys. */
export const without = (search, keys) =>
  search.replaceAll(TERM, (whole, key) => (keys.includes(keyOf(key)) ? "" : whole)).trim();

/** Return the search of the address bar with one more condition, which replaces any other on the same subject. */
export function narrowed(key, value) {
  const rest = without(parameter("q") ?? "", key.endsWith("state") ? ["job-state", "state"] : [keyOf(key)]);
  return [rest, value && term(key, value)].filter(Boolean).join(" ");
}

/** Return the attributes of a link whose address depends on the search, which may change after the link was drawn. */
export function linkTo(path) {
  const onclick = ({ currentTarget }) => void (currentTarget.href = path());
  return { href: path(), onclick, onpointerdown: onclick };
}

function toStates(value) {
  if (STATES.includes(value)) return [toState(value)];
  if (Object.hasOwn(PHASES, value)) return PHASES[value].map(toState);
  throw new Error(`There is no state ${value}. The states are ${[...Object.keys(PHASES), ...STATES].join(", ")}.`);
}

/** Return the Unix time of an age such as 2h, or of a date or a time, which is local unless it has a zone. */
function toTime(text) {
  const [, number, unit] = text.match(/^(\d+(?:\.\d+)?)(s|m|min|h|d)$/) ?? [],
    [, day, time = "00:00"] = text.match(/^(\d{4}-\d\d-\d\d)(?:[T ](\d\d:.+))?$/) ?? [],
    isDay = day && new Date(day).getUTCDate() === Number(day.slice(-2)), // A browser reads February 30 as March 2.
    ms = unit ? Date.now() - number * UNITS_MS[unit] : isDay ? Date.parse(`${day}T${time}`) : NaN;
  if (Number.isNaN(ms)) throw new Error(`${text} is not a time. Write an age such as 2h, or 2030-01-31T08:00.`);
  return Math.max(1, Math.round(ms));
}

/** Return the condition for a Unix time, to the second. It means the same to whoever gets the link. */
export const timeTerm = (key, ms) => term(key, new Date(ms).toISOString().replace(/\.\d+/, ""));

/** Return whether a term chooses among queues and histories, and so is no part of a MessageFilter. */
export const choosesQueues = ([key, value]) =>
  key === "queue" || (key === "state" && ["failed", "done", "cancelled"].includes(value));

/** Return whether a queue, as the console lists it, has only dead letters to show. Those are listed newest first. */
export const holdsFailures = ({ origin, dead_letters: letters, ready, retained }) =>
  retained === undefined && (origin !== null || (letters > 0 && letters >= ready));

/** Return whether the first message of a queue is a job. */
export const beginsWithJob = async (name, vhost) =>
  Boolean((await call("Queues/PeekMessages", { name, page_size: 1, body_bytes_max: 1 }, vhost)).messages[0]?.job);

/** Return whether a listed queue may have the failed jobs of a queue that was deleted. */
export const mayBeLeftOver = ({ name, origin, failed_of: source }) => !source && (origin === "" || name.endsWith(".XQ"));

/** Return the MessageFilter for these terms. */
export function toFilter(terms) {
  const filter = {};
  function set(object, key, value) {
    if (Object.hasOwn(object, key)) throw new Error(`The search has two conditions on ${key}.`);
    Object.defineProperty(object, key, { value, enumerable: true }); // A header may be called __proto__.
  }
  for (const [key, value] of terms) {
    const at = value.indexOf("=");
    if (choosesQueues([key, value])) throw new Error(`${term(key, value)} works only in the search at the top.`);
    if (key in FIELDS) set(filter, FIELDS[key], key === "reason" ? toReason(value) : value);
    else if (TIMES.includes(key)) set(filter, `${key}_ms`, toTime(value));
    else if (key === "state" && value === "retrying") set(filter, "job_state", value);
    else if (key === "state") (filter.states ??= []).push(...toStates(value));
    else if (at > 0 && at < value.length - 1) set((filter.headers ??= {}), value.slice(0, at), value.slice(at + 1));
    else throw new Error("Write a header as header:NAME=VALUE.");
  }
  if (filter.job_state && filter.states) throw new Error(`state:${filter.job_state} cannot be combined with another state.`);
  return filter;
}

/**
 * Return the MessageFilter that an exact search means, or null if it has no condition. Other words are one text.
 * implied: Terms that all messages of the queue meet.
 */
export function parseFilter(search, implied) {
  const { terms, text, doubtfulKey } = splitSearch(search),
    own = terms
      .filter((each) => !implied.includes(term(...each)))
      .map(([key, value]) => [key === "state" && value === "failed" ? "job-state" : key, value]),
    filter = { ...toFilter(own), ...(text && { contains: text }) };
  if (doubtfulKey) throw new Error(`Put the text in quotes, or remove the space after ${doubtfulKey}: for a key.`);
  return Object.keys(filter).length ? filter : null;
}

/** Return a filter as arguments of `command`. */
export const filterFlags = ({ headers = {}, states = [], since_ms: since, until_ms: until, ...texts }) => [
  ...Object.entries({ since, until }).map(([key, ms]) => [`--${key}`, ms && new Date(ms).toISOString()]),
  ...Object.entries(texts).map(([key, value]) => [`--${inWords(key).replace("_", "-")}`, value]),
  ...Object.entries(headers).map(([name, value]) => ["--header", `${name}=${value}`]),
  ...states.map((state) => ["--state", labelOf(state)]),
];

/** As `call` for a method of Queues, with retries while the member is busy with other scans. */
export async function callWhenFree(method, request, vhost) {
  for (let retries = 0; ; retries++) {
    try {
      return await call(`Queues/${method}`, request, vhost);
    } catch (error) {
      if (error.reason !== "OVERLOADED" || retries >= RETRIES_MAX) throw error;
    }
    await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
  }
}

/**
 * Call a method until its scan is complete, or `take(response)` returns false, and return whether it is complete. The
 * request's `cursor` advances, so the same request continues later. `take` may change its other fields.
 */
export async function scan(method, request, take, vhost) {
  for (;;) {
    const response = await callWhenFree(method, request, vhost);
    request.cursor = response.progress.cursor;
    const goesOn = take(response);
    if (response.progress.complete || !goesOn) return response.progress.complete;
  }
}

/** The sum of the responses to a count. */
export class Counts {
  matched = 0;
  scanned = 0;
  isCut = false;
  examples = new Map(); // By the type of an error.
  #values = new Map();

  add({ matched, tallies, progress }) {
    this.matched += Number(matched);
    this.scanned += Number(progress.scanned);
    this.progress = progress;
    for (const { by, values, cut } of tallies) {
      const sums = this.#values.get(by) ?? this.#values.set(by, new Map()).get(by);
      values.forEach((each) => sums.set(each.value, (sums.get(each.value) ?? 0) + Number(each.messages)));
      for (const { value, example } of values)
        if (example && !this.examples.has(value)) this.examples.set(value, example);
      this.isCut ||= cut !== "0";
    }
  }

  /** Return how many messages have a value in a field. */
  of = (by, value) => this.#values.get(by)?.get(value) ?? 0;

  /** Return [value, messages] for each value of a field, the most frequent first. */
  largest = (by) => [...(this.#values.get(by) ?? [])].sort((one, other) => other[1] - one[1]);
}

/** Return the result of a change in steps. If one fails, its error also says how many messages `total()` counts. */
export async function withTotal(steps, total, verb) {
  try {
    return await steps;
  } catch (error) {
    throw total() ? new Error(`${error.message} (${messages(total())} ${verb} before that)`) : error;
  }
}
