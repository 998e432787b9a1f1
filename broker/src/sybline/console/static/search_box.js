// The search box above every page, and its suggestions of keys and values.
import { go, namedPage } from "./address.js";
import { call, mayTry } from "./api.js";
import { h, icon, put } from "./dom.js";
import { keyOf, pathOfWideSearch, PHASES, REASONS, STATES, term } from "./scan.js";
import { listFilledQueues } from "./search.js";

const SHOWN = 8;
const SAMPLED_QUEUES = 6; // The largest give names, each in one call.
const SAMPLED_VALUES = 1000; // Of each field and queue.
const KEY_HINTS = {
  job: "name of a task",
  tenant: "name of a tenant or group",
  id: "id of a job",
  state: "waiting, running, retrying, failed, done, cancelled",
  since: "2h, or 2030-01-31T08:00",
  error: "part of an error",
  "error-type": "class of an exception",
  queue: "only this queue",
  header: "NAME=VALUE",
  until: "like since",
  reason: "of a dead letter",
};
// The end of a search: a key with the beginning of its value, or a word.
const LAST = /(?<!\S)(?:([a-z-]+):\s*)?("[^"]*|[^\s"]*)$/;

/** Return the values of each key as sets. They grow, with a call of `onMore`, for as long as that returns true. */
function sampleValues(onMore) {
  const values = new Map(["job", "group", "error-type", "queue"].map((key) => [key, new Set()]));
  values.set("state", new Set([...Object.keys(PHASES), ...STATES])).set("reason", new Set(Object.keys(REASONS)));
  values.set("since", new Set(["15m", "1h", "12h", "1d"]));
  async function readQueue({ name, vhost }) {
    const { tallies } = await call("Queues/CountMessages", { name, by: ["job", "group", "error_type"] }, vhost);
    for (const { by, values: some } of tallies)
      some.slice(0, SAMPLED_VALUES).forEach(({ value }) => value && values.get(by.replace("_", "-")).add(value));
  }
  async function readAll() {
    const queues = (await listFilledQueues()).filter((queue) => mayTry("PeekQueue", queue)).reverse();
    queues.forEach(({ name }) => values.get("queue").add(name));
    for (const queue of queues.slice(0, SAMPLED_QUEUES)) if (onMore()) await readQueue(queue).catch(goWithout);
    onMore();
  }
  readAll().catch(goWithout);
  return values;
}

const goWithout = () => {}; // A search needs no suggestions, and itself reports what is wrong.

/** Return [text, hint] for each way to complete a word, or the value of a key. */
function suggest(key, begun, values) {
  const part = begun.replace(/^"/, "").toLowerCase();
  const matches = (each) =>
    [...(values.get(each) ?? [])]
      .filter((value) => value.toLowerCase().includes(part))
      .map((value) => [term(each === "group" && key !== "group" ? "tenant" : each, value)]);
  if (key) return matches(keyOf(key));
  const keys = Object.entries(KEY_HINTS).filter(([each]) => each.startsWith(part));
  return [...keys.map(([each, hint]) => [`${each}:`, hint]), ...(part ? [...values.keys()].flatMap(matches) : [])];
}

export function searchBox() {
  const options = h("ul.card", { id: "suggestions", role: "listbox", "aria-label": "Suggestions", hidden: true });
  const box = h("input", {
    role: "combobox",
    "aria-label": "Search all queues",
    "aria-controls": options.id,
    "aria-autocomplete": "list",
    "aria-expanded": "false",
    placeholder: "Search all queues: job, tenant, id, error",
    autocomplete: "off",
    autocapitalize: "off",
    spellcheck: "false",
    enterkeyhint: "search",
    value: namedPage() === "search" && (new URLSearchParams(location.search).get("q") ?? ""),
    oninput: () => offer(),
    onclick: () => offer(),
    onblur: () => draw([]),
    onkeydown,
  });
  let values,
    shown = [],
    marked, // The text of the suggestion that Enter takes.
    isWanted = false;

  function draw(suggestions, isOpen = false) {
    [shown, isWanted] = [suggestions, isOpen];
    const at = shown.findIndex(([text]) => text === marked);
    if (at < 0) marked = undefined;
    put(options, shown.map(drawOption)).hidden = !shown.length;
    box.setAttribute("aria-expanded", String(shown.length > 0));
    box.setAttribute("aria-activedescendant", at < 0 ? "" : `suggestion-${at}`);
  }

  function drawOption([text, hint], at) {
    function onmousedown(event) {
      event.preventDefault(); // The box keeps the focus.
      take(text);
    }
    const settings = { id: `suggestion-${at}`, role: "option", "aria-selected": String(text === marked), onmousedown };
    return h("li", settings, text, h("small", hint));
  }

  function offer() {
    const [, key, begun] = box.value.match(LAST) ?? [];
    values ??= sampleValues(() => {
      if (isWanted) offer();
      return box.isConnected;
    });
    draw(begun === undefined ? [] : suggest(key, begun, values).slice(0, SHOWN), true);
  }

  function take(text) {
    const isKey = Object.hasOwn(KEY_HINTS, text.slice(0, -1));
    box.value = box.value.replace(LAST, () => (isKey ? text : `${text} `));
    if (isKey) offer();
    else draw([]);
  }

  function onkeydown(event) {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key],
      at = shown.findIndex(([text]) => text === marked);
    if (event.key === "Escape") draw([]);
    else if (event.key === "Enter" && marked) take(marked);
    else if (step && shown.length) {
      [marked] = shown.at((at < 0 ? Math.min(step, 0) : at + step) % shown.length);
      draw(shown, true);
    } else return;
    event.preventDefault();
  }

  function onsubmit(event) {
    event.preventDefault();
    go(pathOfWideSearch(box.value.trim()));
  }
  return h("form.finder", { role: "search", "aria-label": "All queues", onsubmit }, icon("search"), box, options);
}
