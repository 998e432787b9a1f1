// A job's page. Its address has the job's queue and id, which stay the same through retries, failure and a redrive.
import { namedObject, namedVhost, pathOf } from "./address.js";
import { fetchData, loadVerdicts, noteJobs } from "./api.js";
import { decode, fromBase64 } from "./body.js";
import { command } from "./dialog.js";
import { h, icon, moment, pairs, setText } from "./dom.js";
import { drawRuns } from "./job_runs.js";
import { drawWaits } from "./job_waits.js";
import { update, watch, weighTime } from "./live.js";
import { drawError, drawMessage, drawState } from "./message_details.js";
import { actionButtons, BODY_BYTES } from "./message_list.js";
import { callWhenFree, labelOf, scan } from "./scan.js";
import { speakOfJobs } from "./words.js";

const RUNS_MAX = 100;
const RESULT_BYTES = 4096;
const SETTLE_MS = 3000; // A run reaches the history within 2 s, and a scan misses a job that is changing queues.
const GONE = "This job is no longer in its queue: it has finished, or was deleted.";

/** Return the job's `runs`, newest first, with the rest of the last response. */
async function findRuns(name, filter, notes, isOpen) {
  let history = { runs: [], enabled: false };
  function take(page) {
    history = { ...page, runs: [...history.runs, ...page.runs], progress: undefined };
    return isOpen() && history.runs.length < RUNS_MAX;
  }
  try {
    if (!(await scan("FindJobRuns", { name, filter, page_size: RUNS_MAX }, take))) notes.push("Older runs are left out.");
    if (!history.enabled) notes.push(`Queue ${name} has no job history, so finished runs are not known.`);
  } catch (error) {
    notes.push(`The history was not searched: ${error.message}`);
  }
  // The broker counts anew after a redrive, but these are the attempts of one job.
  history.runs.reduceRight((before, run) => (run.attempt = Math.max(run.attempt, before + 1)), 0);
  return history;
}

/** Return [queue, message] for the job's messages. Queues take turns, so that a backlog hides no dead letter. */
async function findMessages(name, filter, notes, goesOn) {
  const { queues, has_jobs: hasJobs } = await fetchData("dead-letters"),
    others = queues.filter(({ origin }) => !origin || origin === name).map((each) => each.name);
  const cursors = new Map([name, ...others].map((place) => [place, ""])),
    found = [];
  noteJobs(hasJobs);
  do {
    for (const [place, cursor] of [...cursors]) {
      cursors.delete(place);
      try {
        const page = await callWhenFree("FindMessages", { name: place, filter, cursor, body_bytes_max: BODY_BYTES });
        const own = page.messages.filter((each) => [place, each.dead_letter?.queue].includes(name));
        found.push(...own.map((each) => [place, each]));
        if (!page.progress.complete) cursors.set(place, page.progress.cursor);
      } catch (error) {
        if (![403, 404].includes(error.status)) throw error;
        notes.push(`Queue ${place} was not searched: ${error.message}`);
      }
    }
  } while (cursors.size && !found.length && goesOn());
  for (const place of cursors.keys()) notes.push(`Queue ${place} was not searched to its end for further copies.`);
  await loadVerdicts(found.flatMap(([place]) => ["PurgeQueue", "RedriveQueue"].map((action) => [action, place])));
  return found;
}

/** Return the job's result or progress, if it has one. */
async function findResult(queue, id, notes) {
  try {
    return (await callWhenFree("GetResults", { keys: [id], queue, peek: true, value_bytes_max: RESULT_BYTES })).results[0];
  } catch (error) {
    notes.push(`The result was not read: ${error.message}`);
  }
}

function drawResult({ status, state, value, value_bytes: size, content_type: type, expires_at_ms: expiresMs, ...more }) {
  if (status === "cancelled")
    return h("section.card.whole", { "aria-label": "Result" }, h("p", drawState(status), ` by ${more.cancelled_by}`));
  const [bytes, title] = [fromBase64(value), status === "running" ? "Progress" : "Result"],
    text = decode(bytes, bytes.length < size);
  const facts = [
    ["State", state || status],
    ["Size", `${size.toLocaleString("en")} bytes${type ? ` of ${type}` : ""}`],
    ["Kept until", moment(expiresMs)],
  ];
  const shown = text && h("pre", bytes.length < size ? `${text}…` : text);
  return h("section.card.whole", { "aria-label": title }, h("h2", title), h("dl.pairs", pairs(facts)), shown);
}

function drawStored([name, stored], runs) {
  const queue = { name, vhost: namedVhost() },
    failed = runs.find(({ outcome }) => ["failed", "retried"].includes(outcome))?.attempt ?? 0,
    message = { ...stored, failed_attempts: Math.max(stored.failed_attempts ?? 0, failed) };
  return h("section.card.whole", drawMessage(queue, message, actionButtons(queue, message)));
}

/** Keep the reasons that hold for one job. */
const ownWaits = (queue, { group }) => ({
  ...queue,
  waits: queue.waits.filter(({ kind, tenant }) => kind !== "turn" && ["", group].includes(tenant)),
  omitted_tenants: 0,
});

/** Draw a job that has no message any more, from its last run. */
function drawFinished(run) {
  const facts = [
    ["State", drawState(["done", "failed", "cancelled"].includes(run.outcome) ? run.outcome : "unknown")],
    ["Tenant", run.group],
    ["Ended", moment(run.ended_at_ms)],
    ["Worker", run.worker],
    ["Job id", run.job_id],
  ];
  const note = h("p.soft", "This job was found only in the history, which keeps no arguments."),
    error = drawError(run, run.outcome === "cancelled" ? "Why it ended" : "Why it failed");
  return h("section.card.whole", h("dl.pairs", pairs(facts)), error, note);
}

const drawAttempts = (history) =>
  h(
    "section.card.table",
    { "aria-label": "Attempts" },
    h("header", h("h2", "Attempts"), h("p", history.runs.length ? "Newest first." : "No finished run is recorded.")),
    drawRuns(history.runs, ({ attempt }) => h("b", `Attempt ${attempt}`), history),
  );

export function jobPage(main) {
  const [name, id] = [namedObject(), new URLSearchParams(location.search).get("id")],
    title = h("h1.call", "Searching …"),
    body = h("div.job-page");
  if (!name || !id) {
    main.append(h("header.head", h("h1", "Job")), h("p.soft", "This address lacks the queue or the id of a job."));
    return () => {};
  }
  main.append(h("a.up", { href: pathOf(name) }, icon("back"), name), h("header.head", title), body);
  speakOfJobs(true);
  let known, absentMs;

  async function load() {
    const [beganMs, filter, notes] = [performance.now(), { job_id: id }, []],
      history = await findRuns(name, filter, notes, () => body.isConnected),
      found = await findMessages(name, filter, notes, () => body.isConnected && history.runs[0]?.outcome !== "done");
    const [place, job] = found[0] ?? [],
      isDue = job?.job_state !== "failed" && ["ready", "blocked"].includes(labelOf(job?.state)),
      queue = isDue && (await fetchData("job-queue", { name: place, tenant: job.group }));
    const result = await findResult(name, id, notes);
    return { history, found, result, notes, queue, total: weighTime(beganMs) };
  }

  function draw({ history, found, result, notes, queue }) {
    const [last] = history.runs,
      // An earlier failure is not the end of a job that this page has seen in a queue since.
      isOpen = ["retried", "unknown", undefined, ...(known?.state ? ["failed"] : [])].includes(last?.outcome);
    absentMs = found.length || !isOpen || result?.status === "succeeded" ? undefined : (absentMs ?? Date.now());
    const isSettled = !absentMs || Date.now() - absentMs >= SETTLE_MS;
    known = found[0]?.[1] ?? known ?? last;
    setText(title, known ? known.call || known.job || id : result ? id : isSettled ? `Job ${id} was not found` : "Searching …");
    update(
      body,
      queue && h("ul.card.waits", { "aria-label": "Why it waits" }, drawWaits(ownWaits(queue, found[0][1]))),
      found.map((each) => drawStored(each, history.runs)),
      !isSettled && h("p.soft", "The job is not in its queue. Looking for its last run …"),
      isSettled && !found.length && (last ? drawFinished(last) : known && h("p.soft", GONE)),
      result && !(result.status === "cancelled" && last?.outcome === "cancelled") && drawResult(result),
      history.enabled && drawAttempts(history),
      notes.map((text) => h("p.soft", text)),
      h("p.command", h("span", "Equivalent command"), h("code", command("queues job", name, id))),
    );
  }
  return watch(load, draw);
}
