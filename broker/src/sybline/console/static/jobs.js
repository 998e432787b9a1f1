// The jobs page: the last hour of each job name, worst first, with links to its messages.
import { call, fetchListing, listInVhosts, mayTry, noteJobs, vhostOf } from "./api.js";
import { count, duration, h, s, setText, table } from "./dom.js";
import { examiner, refineSums, stateTiles } from "./job_counts.js";
import { update, watch, weighTime } from "./live.js";
import { callWhenFree, pathOfSearch, pathOfWideSearch, term, timeTerm } from "./scan.js";

const SHOWN_MAX = 200;
const JOB_WEIGHT = 20; // With its minutes, a job costs a poll as much as this many rows of another list.
const MINUTE_MS = 60_000;
const RECENT_MS = 5 * MINUTE_MS;
const SLOWER = { runs: 5, factor: 2, ms: 100 }; // The latest runs must exceed the usual time by both.
const [MINUTES, STEP, HEIGHT] = [61, 3, 32]; // Of a chart.
const COLUMNS = {
  Job: "",
  Done: "n wide",
  Retried: "n wide",
  Failed: "n",
  "Wait p95": "n wide",
  "Run p95": "n",
  "Last hour": "hour",
};
const COUNTED = { waiting: "Waiting", running: "Running" };
const COUNTING_MS = 2000; // After this time, no further queue is counted until the next poll.
const TURN_ON =
  "No queue that you may see counts its jobs. Use Celery's setup, or: sybline queues update QUEUE --job-figures always";

const readMinute = (nowMs, { at_ms: atMs, done, retried, failed, mean_run_ms: runMs }) => ({
  agoMs: nowMs - atMs,
  runs: Number(done) + Number(retried) + Number(failed),
  failed: Number(failed),
  runMs: Number(runMs),
});

/** Compare the mean time of the latest runs with the median of the minutes before. Return "" unless far longer. */
function describeSlowdown(minutes) {
  const earlier = minutes.filter(({ runs }) => runs);
  if (!(earlier.at(-1)?.agoMs < RECENT_MS)) return "";
  let [runs, sumMs] = [0, 0];
  while (runs < SLOWER.runs && earlier.length > 1) {
    const last = earlier.pop();
    [runs, sumMs] = [runs + last.runs, sumMs + last.runs * last.runMs];
  }
  const usualMs = earlier.map(({ runMs }) => runMs).sort((one, other) => one - other)[(earlier.length - 1) >> 1],
    nowMs = sumMs / runs;
  const isSlower = nowMs >= usualMs * SLOWER.factor && nowMs >= usualMs + SLOWER.ms;
  return isSlower ? `slower: ${duration(usualMs)} → ${duration(nowMs)}` : "";
}

/** Return a job of ListJobFigures with its `minutes` as numbers, and what is wrong with it now. */
function judge(job, { now_ms: nowMs, vhost }) {
  const minutes = job.minutes.map((each) => readMinute(nowMs, each)),
    failing = minutes.reduce((sum, { agoMs, failed }) => sum + (agoMs < RECENT_MS ? failed : 0), 0);
  const sinceMs = (Math.floor(nowMs / MINUTE_MS) - MINUTES) * MINUTE_MS;
  return { ...job, vhost, sinceMs, minutes, failing, slower: describeSlowdown(minutes) };
}

/** Draw the runs of each minute as bars, with the failed part marked, and their mean time as a line. */
function drawHour(minutes) {
  const [runsMax, msMax] = ["runs", "runMs"].map((key) => Math.max(1, ...minutes.map((each) => each[key])));
  const x = ({ agoMs }) => (MINUTES - 1 - Math.floor(agoMs / MINUTE_MS)) * STEP;
  function bars(key) {
    const bar = (each) =>
      `M${x(each)},${HEIGHT}v-${Math.max(2, (each[key] / runsMax) * HEIGHT)}h${STEP - 1}V${HEIGHT}Z`;
    return s(`path.${key}`, { d: minutes.map((each) => (each[key] ? bar(each) : "")).join("") });
  }
  const points = minutes.map((each) => `${x(each)},${HEIGHT - 1 - (each.runMs / msMax) * (HEIGHT - 2)}h${STEP - 1}`);
  const label = `At most ${count(runsMax)} runs in a minute, and a mean run time of up to ${duration(msMax)}`;
  return s(
    "svg",
    { viewBox: `0 0 ${MINUTES * STEP} ${HEIGHT}`, preserveAspectRatio: "none", role: "img" },
    s("title", label),
    bars("runs"),
    bars("failed"),
    points.length > 0 && s("path.time", { d: `M${points.join("L")}` }),
  );
}

const withBreaks = (name) =>
  name
    .split(/(?<=[._:])/)
    .map((part) => [part, h("wbr")])
    .flat();

const drawTimes = (cell, times) =>
  h(cell, times ? [duration(Number(times.p95_ms)), h("small", `p50 ${duration(Number(times.p50_ms))}`)] : "–");

function drawRow(each, describeCount) {
  const { job, queue, vhost, failing, slower } = each,
    search = (state, key = "state") => `${job ? `${term("job", job)} ` : ""}${key}:${state}`,
    place = [queue, vhostOf(each)].filter(Boolean).join(" in ");
  const mayPeek = mayTry("PeekQueue", { name: queue, vhost }),
    failed = search("failed") + (Number(each.failed) ? ` ${timeTerm("since", each.sinceMs)}` : "");
  const drawWarning = ({ job_state: state, text }) =>
    mayPeek ? h("a.warn", { href: pathOfSearch(queue, search(state), vhost) }, text) : h("span.warn", text);
  const links = [
    ...Object.entries(COUNTED).map(([state, label]) =>
      h("a", { href: pathOfSearch(queue, search(state, "job-state"), vhost) }, label, h("i", describeCount(each, state))),
    ),
    h("a", { href: pathOfWideSearch(failed, vhost) }, "Failed"), // Any queue may hold its dead letters.
  ];
  return h(
    "tr",
    { "data-key": JSON.stringify([vhost, queue, job, each.others]) },
    h(
      "td.text",
      h("b", job ? withBreaks(job) : each.others ? "(others)" : "(no name)"),
      h("small.in", place),
      failing > 0 && h("span.warn", `failing: ${count(failing)} in 5 min`),
      slower !== "" && h("span.warn", slower),
      each.warnings.map(drawWarning),
      mayPeek && h("div.links", links),
    ),
    h("td.n.wide", count(each.done), Number(each.unknown) > 0 && h("small", `${count(each.unknown)} unknown`)),
    h("td.n.wide", count(each.retried)),
    h("td.n", Number(each.failed) ? h("span.warn", count(each.failed)) : "0"),
    drawTimes("td.n.wide", each.wait),
    drawTimes("td.n", each.run),
    h("td.hour", drawHour(each.minutes)),
  );
}

const BADNESS = [
  (job) => job.failing,
  (job) => Number(job.warnings.some(({ job_state: state }) => state !== "retrying")),
  (job) => Number(job.slower !== ""),
  (job) => job.warnings.length,
  (job) => job.failed,
  (job) => job.retried,
  (job) => job.run?.p95_ms ?? 0,
];

async function listJobs() {
  const beganMs = performance.now();
  const lists = await listInVhosts(async (vhost) => [
    await call("Queues/ListJobFigures", { with_minutes: true, with_warnings: true }, vhost),
  ]);
  const jobs = lists.flatMap((list) => list.jobs.map((job) => judge(job, list)));
  jobs.sort((one, other) => BADNESS.map((of) => of(other) - of(one)).find(Boolean) ?? 0);
  // No warning is due if the figures only begin late. Until its first report, a new cluster seems to have restarted.
  const beganBefore = (ms) => lists.some((list) => list.jobs.some(({ minutes }) => ms - minutes[0]?.at_ms > MINUTE_MS)),
    isYouth = ({ kind, since_ms: ms }) => kind === "first_count" || (kind === "member_started" && !beganBefore(ms));
  const describeGaps = (fits) => [...new Set(lists.flatMap(({ gaps }) => gaps.filter(fits).map(({ text }) => text)))];
  return {
    jobs,
    gaps: describeGaps((gap) => !isYouth(gap)),
    young: describeGaps(isYouth),
    names: lists.reduce((sum, { total }) => sum + Number(total), 0),
    isOn: lists.some(({ queues }) => queues.length),
    total: Math.max(jobs.length * JOB_WEIGHT, weighTime(beganMs)),
  };
}

function describeTotal(total, isOn) {
  if (total > SHOWN_MAX) return `${SHOWN_MAX} of ${count(total)} are shown. sybline queues jobs QUEUE prints more.`;
  return total ? "" : isOn ? "No job has run in the last hour." : TURN_ON;
}

/** Count the waiting and running jobs of the busiest queues by name, each in one call. Return `describeCount`. */
async function countByName({ jobs: sums, busiest, total }) {
  const endsMs = performance.now() + COUNTING_MS,
    found = new Map();
  const keyOf = (...parts) => JSON.stringify(parts),
    // If all job queues are listed, any other one has figures without being a job queue, and is not counted.
    isRestIdle = (state) =>
      total > busiest.length && busiest.reduce((left, { jobs }) => left - jobs[state], sums[state]) === 0;
  for (const queue of busiest) {
    for (const state in COUNTED) {
      const request = { name: queue.name, filter: { job_state: state }, by: ["job"] },
        mayCount = performance.now() < endsMs && mayTry("PeekQueue", queue);
      // After a failure the link has no number, and the list behind it reports the error.
      const counts = queue.jobs[state]
        ? mayCount && (await callWhenFree("CountMessages", request, queue.vhost).catch(() => false))
        : null;
      found.set(keyOf(queue.name, queue.vhost, state), counts);
    }
  }
  return ({ queue, vhost, job, others }, state) => {
    const key = keyOf(queue, vhost, state),
      counts = found.has(key) ? found.get(key) : isRestIdle(state) && null;
    if (counts === false || others || !job) return "";
    const jobs = counts?.tallies[0].values.find(({ value }) => value === job)?.messages ?? 0;
    return ` ${count(jobs)}${counts && !counts.progress.complete ? "+" : ""}`;
  };
}

export function jobsPage(main) {
  const tiles = stateTiles(),
    young = h("p.soft.young");
  let shown = [],
    sums,
    stopCounting,
    describeCount = () => "";
  const drawSums = () => tiles.draw(refineSums(sums, sums.busiest, retries.refine)),
    retries = examiner(() => sums.busiest, drawSums, { namesTenants: false });

  const drawRows = () => update(rows, shown.map((each) => drawRow(each, describeCount)));

  async function countJobs() {
    const beganMs = performance.now();
    sums = (await fetchListing("traffic")).job_queues;
    if (!rows.isConnected) return {};
    noteJobs(sums.total > 0);
    if (sums.total) drawSums();
    const describe = await countByName(sums);
    retries.begin();
    return { describe, total: weighTime(beganMs) };
  }
  const rows = h("tbody"),
    missing = h("ul.card.troubles", { "aria-label": "What the figures lack" }),
    note = h("p.none");
  const keys = Object.entries({ runs: "runs a minute", failed: "failed", time: "mean run time" });
  main.append(
    h(
      "header.head.jobs",
      h("h1", "Jobs"),
      h(
        "div.legend",
        keys.map(([kind, name]) => h(`span.key.${kind}`, h("i"), name)),
      ),
    ),
    tiles.section,
    missing,
    h("section.card.table.dense.jobs", table(COLUMNS, rows), note),
    young,
  );

  function takeCounts({ describe }) {
    describeCount = describe;
    drawRows();
  }
  const stopListing = watch(
    listJobs,
    ({ jobs, gaps, young: notes, names, isOn }) => {
      shown = jobs.slice(0, SHOWN_MAX);
      drawRows();
      setText(young, notes.join(" "));
      update(
        missing,
        gaps.map((text) => h("li", h("span.warn", "incomplete"), text)),
      );
      setText(note, describeTotal(names, isOn));
      stopCounting ??= watch(countJobs, takeCounts, { isQuiet: true }); // Earlier, its scans would delay the figures.
    },
  );
  return () => [stopCounting, stopListing, retries.stop].forEach((stop) => stop?.());
}
