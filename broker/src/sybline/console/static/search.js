// The page that searches all queues. It forgives what a person leaves out, so it changes only rows that it shows.
import { go } from "./address.js";
import { fetchListing, loadQueueVerdicts, mayTry, vhostOf } from "./api.js";
import { button, clock, count, h, put, setText } from "./dom.js";
import { historySearch } from "./job_runs.js";
import { BODY_BYTES, messageList } from "./message_list.js";
import {
  callWhenFree,
  choosesQueues,
  holdsFailures,
  KEYS,
  pathOfSearch,
  pathOfWideSearch,
  quote,
  splitSearch,
  term,
  timeTerm,
  toFilter,
  TIMES,
  without,
} from "./scan.js";
import { speakOfJobs, t } from "./words.js";

const FIRST_PAGE = 10;
const PAGE = 50;
const WORDS_MAX = 16;
const ROUND_MS = 10_000; // After this time, or this many further queues with matches, the search waits for the user.
const ROUND_QUEUES = 10;

const countQueues = (searches) => new Set(searches.map(({ queue }) => queue)).size;
const queuesText = (n) => `${count(n)} ${n === 1 ? "queue" : "queues"}`;
const sizeOf = ({ ready, leased, delayed, scheduled, retained = 0 }) => ready + leased + delayed + scheduled + retained;
const isSame = (one, other) => one.toLowerCase() === other.toLowerCase();
const isOf = (name, queue) => [queue.name, queue.failed_of, queue.origin].some((own) => own && isSame(name, own));
const hasFailed = ({ origin }, { dead_letter: letter }) =>
  origin !== null || ["discarded", "delivery_limit"].includes(letter?.reason);

/** Return the queues with messages or a history, the smallest first. `mayTry` says which the user may peek at. */
export async function listFilledQueues() {
  const queues = (await fetchListing("queues")).queues.filter((queue) => sizeOf(queue) || queue.has_history);
  queues.sort((one, other) => sizeOf(one) - sizeOf(other));
  await loadQueueVerdicts(["PeekQueue"], queues);
  return queues;
}

/** Return what a search asks for: fields of FindMessages, the queues that it `covers`, and the matches it `keeps`. */
function planSearch(search) {
  const { terms, text, words: split, doubtfulKey } = splitSearch(search),
    words = split.length > WORDS_MAX ? [text] : split, // Such as a pasted error.
    valuesOf = (wanted) => terms.flatMap(([key, value]) => (key === wanted ? [value] : [])),
    own = terms.filter((each) => !choosesQueues(each));
  const [names, states] = ["queue", "state"].map(valuesOf),
    isFailed = states.includes("failed"),
    isWaiting = states.includes("waiting");
  const outcomes = states.filter((state) => ["failed", "done", "cancelled"].includes(state)),
    isOfMessages = own.some(([key]) => ["state", "job-state", "header", "reason", "session"].includes(key));
  if (outcomes.length && states.length > 1) throw new Error(`state:${outcomes[0]} cannot be combined with another state.`);
  const isNamed = (queue) => !names.length || names.some((name) => isOf(name, queue));
  return {
    terms: own,
    words,
    doubtfulKey,
    names,
    filter: toFilter(own),
    isFailed,
    outcomes,
    coversHistory: (queue) => isNamed(queue) && queue.has_history && !isOfMessages,
    covers: (queue) =>
      isNamed(queue) &&
      sizeOf(queue) > 0 &&
      !states.some((state) => ["done", "cancelled"].includes(state)) &&
      valuesOf("job-state").every((state) => queue.jobs || (state === "failed" && queue.failed_of)) &&
      (isFailed ? queue.origin !== null || queue.dead_letters > 0 : !isWaiting || queue.origin === null),
    keeps: (queue, message) => (isFailed ? hasFailed(queue, message) : !isWaiting || !hasFailed(queue, message)),
    dropsMatches: (queue) => (isFailed || isWaiting) && queue.origin === null && queue.dead_letters > 0,
  };
}

/**
 * Return the exact search that comes closest, with the full names of the messages that were found.
 * Return nothing if it could match more, because a user may go on to delete its matches.
 */
function toExactSearch({ terms, words, doubtfulKey, dropsMatches }, queue, found) {
  if (doubtfulKey || dropsMatches(queue)) return;
  const common = (field) => (found.every((each) => each[field] === found[0][field]) ? found[0][field] : "");
  const names = { job: common("job"), group: common("group"), id: common("job_id") },
    exact = terms.map(([key, value]) => [key, names[key] || value]),
    rest = [];
  for (const word of words) {
    const key = Object.keys(names).find((each) =>
      [names[each], names[each].split(/[.:]/).at(-1)].some((name) => isSame(name, word)),
    );
    if (!key) rest.push(word);
    else if (!exact.some(([each]) => each === key)) exact.push([key, names[key]]);
  }
  if (rest.some((word) => /^\p{Nd}+$/u.test(word))) return; // There, 300 is found in 1300.
  const text = rest.join(" "),
    quoted = text.includes(":") ? JSON.stringify(text) : quote(text); // Without quotes, it could be read as a key.
  return [...exact.map((each) => term(...each)), ...(text ? [quoted] : [])].join(" ");
}

/** Return the search of one queue. Each `step()` makes one call while it `wantsMore()`. It calls `resume` for more. */
function queueSearch(queue, plan, resume) {
  const { name, vhost } = queue,
    title = h("a", queue.failed_of ? `Failed jobs of ${queue.failed_of}` : name),
    note = h("p"),
    more = button("Show more", () => {
      wanted += PAGE;
      resume();
    });
  const section = h("section.card.table.found", { hidden: true, "aria-label": name });
  let list,
    request,
    wanted = FIRST_PAGE,
    isComplete;
  const found = () => list?.shown.length ?? 0;

  function begin() {
    list?.clear();
    isComplete = false;
    request = { name, filter: plan.filter, loose: true, words: plan.words, body_bytes_max: BODY_BYTES };
    request.newest_first = holdsFailures(queue) || (plan.isFailed && queue.retained === undefined);
  }

  async function draw(messages) {
    if (!list) {
      await loadQueueVerdicts(["PurgeQueue", "RedriveQueue"], [{ name, vhost }]);
      list = messageList(queue, () => {
        begin();
        resume();
      });
      put(section, h("header", h("h2", title, h("small.in", vhostOf(queue))), note), list.elements, more).hidden =
        false;
    }
    list.append(messages);
    if (found()) {
      const exact = toExactSearch(plan, queue, list.shown);
      title.href = pathOfSearch(name, exact, vhost);
      title.title = exact ? "Open this queue with an exact search, to act on all matches" : "Open this queue";
    }
    const which = request.newest_first ? "newest" : "first";
    setText(note, isComplete ? `All that match: ${count(found())}.` : `The ${which} ${count(found())} that match.`);
    more.hidden = isComplete || found() < wanted;
  }

  async function step() {
    const own = request;
    own.page_size = Math.min(PAGE, wanted - found());
    const { messages, progress } = await callWhenFree("FindMessages", own, vhost);
    if (own !== request) return;
    [own.cursor, isComplete] = [progress.cursor, progress.complete];
    const kept = messages.filter((message) => plan.keeps(queue, message));
    if (list || kept.length) await draw(kept);
  }
  begin();
  return { section, step, found, wantsMore: () => !isComplete && found() < wanted };
}

/** Return the form that limits a search to a span of local time. */
function timeForm(search, filter) {
  const toLocal = (ms) => new Date(ms - new Date(ms).getTimezoneOffset() * 60_000).toISOString().slice(0, 19);
  const inputs = ["since", "until"].map((name) => {
    const ms = filter[`${name}_ms`];
    return h("input", { name, type: "datetime-local", step: 1, value: ms && toLocal(ms) });
  });
  function onsubmit(event) {
    event.preventDefault();
    const times = inputs.flatMap(({ name, value }) => (value ? timeTerm(name, Date.parse(value)) : []));
    go(pathOfWideSearch([without(search, TIMES), ...times].join(" ").trim()));
  }
  const [since, until] = inputs;
  return h("form.tools.times", { onsubmit }, h("label", "Since", since), h("label", "Until", until), h("button", "Apply"));
}

/** Say why a search that covers `queues` may have found nothing. */
function explainNothing({ words, names, filter }, queues) {
  const unknown = words.map((word) => word.match(/^[a-z][a-z_-]*:(?!\/)/)?.[0]).find(Boolean),
    empty = names.find((name) => !queues.some((queue) => isOf(name, queue)));
  return [
    empty && `There is no queue ${empty} with such messages.`,
    unknown && `${unknown} is no key, so it was searched as text. The keys are ${KEYS.join(", ")}.`,
    (filter.job || filter.group || filter.job_id) && "A key needs the whole name. Leave it out to search for a part.",
    words.length > 1 && "A message must have all the words.",
    "Jobs that are done are found only in queues with a job history.",
  ].filter(Boolean);
}

export function searchPage(main) {
  const text = new URLSearchParams(location.search).get("q")?.trim() ?? "",
    note = h("p.soft", { role: "status" }, "Searching …"),
    problems = h("p.soft"),
    results = h("div"),
    age = h("small.age"),
    onward = button("Search on", run, "primary");
  let plan,
    queues,
    searches,
    isRunning = false;
  onward.hidden = true;
  main.append(h("header.head", h("div", h("h1", "Search"), age), onward), note, problems, results);

  function report() {
    const open = countQueues(searches.filter((each) => each.isOpen())),
      matching = countQueues(searches.filter((each) => each.found())),
      failed = searches.filter((each) => each.problem && !each.isDenied),
      searched = countQueues(searches.filter((each) => !each.problem)),
      denied = queues.length - countQueues(searches.filter((each) => !each.isDenied));
    const outcome = matching
      ? `Found in ${count(matching)} of ${queuesText(searched)}.`
      : t`No message matches${open ? " so far" : ` in ${queuesText(searched)}`}.`;
    const rest = open ? [`${isRunning ? "Still searching" : "Not searched to the end"}: ${queuesText(open)}.`] : [];
    setText(note, [outcome, ...rest, ...(matching || open ? [] : explainNothing(plan, queues))].join(" "));
    put(
      problems,
      denied > 0 && `Not searched, because you may not peek: ${queuesText(denied)}. `,
      failed.length > 0 &&
        h("span.warn", `The search failed in ${queuesText(countQueues(failed))}. ${failed[0].problem}`),
    );
    onward.hidden = isRunning || !open;
  }

  /** Let the queues take turns, one call at a time, so that a large one hides no other and no member is crowded. */
  async function run() {
    if (isRunning) return;
    isRunning = true;
    const matching = () => searches.filter((each) => each.found()).length,
      [endsMs, most] = [Date.now() + ROUND_MS, matching() + ROUND_QUEUES];
    for (let at; results.isConnected && (at = searches.findIndex((each) => each.isOpen())) >= 0;) {
      const [next] = searches.splice(at, 1);
      searches.push(next);
      await next.step().catch((error) => {
        next.isDenied = error.status === 403; // Only a member knows that in another virtual host.
        next.problem = `${next.queue.name}: ${error.message}`;
      });
      if (Date.now() > endsMs || matching() >= most) break;
      report();
    }
    isRunning = false;
    report();
  }

  async function begin() {
    if (!text) return setText(note, "Type the name, id, group, arguments or error of a job into the box above.");
    plan = planSearch(text);
    setText(age, `As of ${clock(Date.now())}. Search again for later changes.`);
    note.before(timeForm(text, plan.filter));
    queues = (await listFilledQueues()).filter((queue) => plan.covers(queue) || plan.coversHistory(queue));
    if (results.isConnected) speakOfJobs(queues.length > 0 && queues.every((queue) => queue.jobs || queue.failed_of));
    const allowed = queues.filter((queue) => mayTry("PeekQueue", queue));
    searches = [
      ...allowed.filter(plan.covers).map((queue) => start(queueSearch, queue)),
      ...allowed.filter(plan.coversHistory).map((queue) => start(historySearch, queue)),
    ];
    put(
      results,
      searches.map(({ section }) => section),
    );
    await run();
  }

  function start(makeSearch, queue) {
    const search = makeSearch(queue, plan, () => {
      search.problem = ""; // A failed call is tried again.
      searches.unshift(...searches.splice(searches.indexOf(search), 1));
      run();
    });
    return Object.assign(search, { queue, isOpen: () => !search.problem && search.wantsMore() });
  }
  begin().catch((error) => setText(note, error.message));
  return () => {};
}
