// The jobs of queues by state. Counters give the numbers at once, and short scans then tell the retries apart.
import { pathOf } from "./address.js";
import { fetchData, mayTry, vhostOf } from "./api.js";
import { count, h, setText, short, table } from "./dom.js";
import { drawWaits } from "./job_waits.js";
import { steadily, update, watch, weighTime } from "./live.js";
import { linkTo, narrowed, pathOfSearch, pathOfWideSearch, term } from "./scan.js";

const STATES = { waiting: "Waiting", scheduled: "Scheduled", running: "Running", retrying: "Retrying", failed: "Failed" };
const ROUND_MS = 2000; // After this time, no further queue is examined until the next poll.
const INEXACT = "Not all jobs were examined, so further retries may count as waiting or scheduled.";
const UNKNOWN = "Failed jobs are in a shared queue, or in one that you may not see.";

const keyOf = ({ name, vhost }) => pathOf(name, vhost);
const mayHaveRetries = ({ waiting, scheduled }) => waiting + scheduled > 0;

/** Return the address of a queue's jobs in one state. It keeps the other conditions of the page's search. */
export function pathOfState({ name, vhost, jobs, failed_in: failedIn }, state) {
  if (state === "failed" && failedIn) return pathOfSearch(failedIn, narrowed("job-state", ""), vhost);
  if (jobs[state] === null) return pathOfWideSearch(narrowed("state", "failed"), vhost);
  return pathOfSearch(name, narrowed("job-state", state), vhost);
}

/**
 * Keep examining the job queues that `shown()` returns, and call `redraw` with each result. Return `stop`, `begin`, and
 * `refine(queue)`, which returns a listed queue with what is known about it.
 */
export function examiner(shown, redraw, { namesTenants = true } = {}) {
  const known = new Map();
  let stop,
    isStopped = false;

  async function examine(queue) {
    const query = { name: queue.name, vhost: queue.vhost },
      ask = (what, more) => fetchData(what, { ...query, ...more }).catch(() => null); // It stays inexact.
    const explained = namesTenants && queue.may_hold_tenants ? await ask("job-queue", { brief: true }) : null,
      retries = mayHaveRetries(queue.jobs) && mayTry("PeekQueue", queue) && (await ask("retries"));
    known.set(keyOf(queue), { explained, ...retries });
    if (!isStopped) steadily(redraw);
  }

  async function round() {
    const beganMs = performance.now();
    for (const queue of shown()) {
      const isIdle = !mayHaveRetries(queue.jobs) && !queue.may_hold_tenants;
      if (isStopped || isIdle || performance.now() > beganMs + ROUND_MS) known.delete(keyOf(queue));
      else await examine(queue);
    }
    return { total: weighTime(beganMs) };
  }

  function refine(queue) {
    const found = (mayHaveRetries(queue.jobs) ? known.get(keyOf(queue)) : { is_complete: true }) ?? {};
    const add = ([state, jobs]) => [state, jobs === null ? null : Math.max(0, jobs + (found.changes?.[state] ?? 0))];
    const jobs = Object.fromEntries(Object.entries(queue.jobs).map(add));
    const { waits, omitted_tenants } = (queue.may_hold_tenants && known.get(keyOf(queue))?.explained) || queue;
    return { ...queue, jobs, isExact: Boolean(found.is_complete), waits, omitted_tenants };
  }

  function end() {
    isStopped = true;
    stop?.();
  }
  return { refine, begin: () => isStopped || (stop ??= watch(round, () => {}, { isQuiet: true })), stop: end };
}

/** Return a count as text, and why it is not exact. */
function describeCount({ jobs, isExact, lacksFailed }, state, format) {
  if (jobs[state] === null) return ["?", UNKNOWN];
  const why = (state === "retrying" && !isExact && INEXACT) || (state === "failed" && lacksFailed && UNKNOWN) || "";
  return [format(jobs[state]) + (why && "+"), why];
}

/** Return the row of five counts, and `draw(counts, pathOf(state))`. */
export function stateTiles() {
  const tiles = Object.entries(STATES).map(([state, label]) =>
    h("a.card.tile", { "data-state": state }, h("span", label), h("b", "–")),
  );
  const section = h("section.tiles.states", { "aria-label": "Jobs by state", hidden: true }, tiles);
  function draw(counts, pathFor = (state) => pathOfWideSearch(term("job-state", state))) {
    section.hidden = false;
    for (const tile of tiles) {
      const { state } = tile.dataset,
        [text, why] = describeCount(counts, state, (jobs) => (jobs < 100_000 ? count(jobs) : short(jobs)));
      setText(tile.lastChild, text);
      Object.assign(tile, linkTo(() => pathFor(state)), { title: why });
      tile.classList.toggle("some", counts.jobs[state] > 0);
    }
  }
  return { section, draw };
}

/** Return the sums {jobs, lacks_failed} of all job queues, corrected by what `refine` knows of some. */
export function refineSums({ jobs: sums, lacks_failed: lacksFailed }, some, refine) {
  const jobs = { ...sums };
  let unexamined = sums.waiting + sums.scheduled;
  for (const queue of some) {
    const refined = refine(queue);
    for (const state in STATES) jobs[state] += refined.jobs[state] - queue.jobs[state];
    if (refined.isExact) unexamined -= queue.jobs.waiting + queue.jobs.scheduled;
  }
  return { jobs, isExact: !unexamined, lacksFailed };
}

function drawRows(queue) {
  const cells = Object.entries(STATES).map(([state, label]) => {
    const [text, why] = describeCount(queue, state, short),
      kind = queue.jobs[state] > 0 ? "a.some" : "a";
    const settings = { href: pathOfState(queue, state), title: why, "data-state": state };
    return h("td.n", h(kind, { ...settings, "aria-label": `${text} ${label.toLowerCase()}` }, text));
  });
  const name = h("a", { href: keyOf(queue), title: queue.name }, queue.name);
  return [
    h("tr", { "data-key": keyOf(queue) }, h("td.name", name, h("small.in", vhostOf(queue))), cells),
    h("tr.why", { "data-key": `why ${keyOf(queue)}` }, h("td", { colspan: 6 }, h("ul.waits", drawWaits(queue)))),
  ];
}

/** Return the `elements` of the sums and the table of job queues, `draw(sums, shown)` and `stop`. */
export function jobQueueTable(footer) {
  const tiles = stateTiles(),
    rows = h("tbody"),
    columns = { Queue: "", ...Object.fromEntries(Object.values(STATES).map((label) => [label, "n"])) };
  const section = h(
    "section.card.table.dense.job-queues",
    { "aria-label": "Job queues", hidden: true },
    table(columns, rows),
    footer,
  );
  let sums,
    queues = [];
  const { refine, begin, stop } = examiner(() => queues, redraw);

  function redraw() {
    tiles.draw(refineSums(sums, queues, refine));
    update(rows, queues.map(refine).map(drawRows));
  }

  function draw(given, shown) {
    [sums, queues, section.hidden] = [given, shown, false];
    redraw();
    begin();
  }
  return { elements: [tiles.section, section], draw, stop };
}
