// The dead letters page: the queues that hold dead letters, with their source queues and reasons.
import { pathOf } from "./address.js";
import { fetchListing, hasJobs, loadQueueVerdicts, mayTry, noteJobs, vhostOf } from "./api.js";
import { age, button, count, filterBox, h, setText } from "./dom.js";
import { steadily, update, watch } from "./live.js";
import { countRedrivable, redriveDialog } from "./redrive.js";
import { beginsWithJob, Counts, explain, mayBeLeftOver, pathOfSearch, scan, term } from "./scan.js";
import { inWords, speakOfJobs, t } from "./words.js";

const COLUMNS = [
  // title, class, and the value to sort by
  ["Queue", "name", (queue) => queue.name],
  ["From", "wide"],
  ["Messages", "n", countRedrivable],
  ["Reason", ""],
  ["Oldest", "n wide", (queue) => queue.oldest_s],
];
const STEP = 50; // Rows to draw at first. Only they are counted by reason.
const SOURCES_SHOWN = 3;
const RETRY_MS = 30_000; // After a count has failed.
const REST_FACTOR = 20; // A queue that keeps changing is counted again after this many times the duration of its count.

const keyOf = ({ name, vhost }) => pathOf(name, vhost);

function describeSources({ origin }, counts) {
  const sources = (counts?.largest("source") ?? []).flatMap(([source]) => source || []);
  return origin || sources.slice(0, SOURCES_SHOWN).join(", ") + (sources.length > SOURCES_SHOWN ? ", …" : "") || "–";
}

function describeReasons({ name, origin, vhost }, { counts, problem }) {
  if (problem || !counts) return problem ?? "";
  // A worker rejects a job that has raised an exception, so the exception is the reason.
  const errors = counts.largest("error_type").filter(([type]) => type),
    explained = errors.reduce((sum, [, total]) => sum + total, 0);
  const reasons = counts
    .largest("reason")
    .map(([reason, total]) => [reason, reason === "discarded" ? total - explained : total])
    .filter(([reason, total]) => total > 0 && (reason || origin !== null));
  const links = [
    ...errors.slice(0, SOURCES_SHOWN).map(([type, total]) => [term("error-type", type), total, type]),
    ...(errors.length > SOURCES_SHOWN ? [["", errors.length - SOURCES_SHOWN, "more kinds of errors"]] : []),
    ...reasons.map(([reason, total]) => [reason && term("reason", reason), total, inWords(explain(reason))]),
  ].map(([q, total, text], at) => [at > 0 && ", ", h("a", { href: pathOfSearch(name, q, vhost) }, `${count(total)} ${text}`)]);
  return [...links.flat(), !counts.progress.complete && " so far …"];
}

export function deadLettersPage(main) {
  const rows = h("tbody"),
    heading = h("h1", hasJobs() ? "Failed jobs" : "Dead letters"),
    none = h("p.none");
  const details = new Map(); // By `keyOf`: {counts, problem, ready, dueMs}, where `ready` is as of that count.
  const leftOver = new Map(); // By `keyOf`: whether it has the jobs of a deleted queue.
  const isOfJobs = (queue) => Boolean(queue.failed_of || leftOver.get(keyOf(queue)));
  let queues = [],
    shown = [],
    most = STEP,
    sort = 2,
    isDescending = true,
    isCounting = false;

  const filter = filterBox("Filter queues", arrange);
  function sortBy(column) {
    isDescending = sort === column ? !isDescending : column > 0;
    sort = column;
    arrange();
  }
  const heads = COLUMNS.map(([title, kind, value], at) =>
    h("th", { scope: "col", class: kind }, value ? button(title, () => sortBy(at)) : title),
  );
  const more = button("Show more", () => {
    most += STEP;
    arrange();
  });
  more.hidden = true;
  main.append(
    h("header.head", heading),
    h("div.tools", h("label.search", filter, h("kbd", "/"))),
    h("div.card.table", h("table", h("thead", h("tr", heads, h("td"))), rows), none, more),
  );

  function drawRow(queue) {
    const { name, origin, vhost } = queue,
      total = countRedrivable(queue),
      known = details.get(keyOf(queue)) ?? {},
      redrive = button(t`Redrive`, () => redriveDialog({ queue: name, origin, total, vhost }));
    return h(
      "tr",
      { "data-key": keyOf(queue) },
      h("td.name", h("a", { href: keyOf(queue), title: name }, queue.failed_of ?? name), h("small.in", vhostOf(queue))),
      h("td.wide", describeSources(queue, known.counts)),
      h("td.n", count(total)),
      h("td.reasons", describeReasons(queue, known)),
      h("td.n.wide", age(queue.oldest_s)),
      h("td.do", total > 0 && mayTry("RedriveQueue", queue) && redrive),
    );
  }

  function arrange() {
    const words = filter.value.toLowerCase().split(/\s+/),
      value = COLUMNS[sort][2];
    const matching = queues.filter((queue) =>
      words.every((word) => `${queue.name} ${queue.origin ?? ""} ${vhostOf(queue)}`.toLowerCase().includes(word)),
    );
    const compare = (one, other) => (value(one) > value(other)) - (value(one) < value(other));
    matching.sort((one, other) => (isDescending ? -1 : 1) * compare(one, other));
    heads.forEach((head, at) => (head.ariaSort = at !== sort ? null : isDescending ? "descending" : "ascending"));
    shown = matching.slice(0, most);
    update(rows, shown.map(drawRow));
    more.hidden = matching.length <= most;
    setText(none, matching.length ? "" : queues.length ? "No queue matches." : t`There are no dead letters.`);
    countShown();
  }

  const redraw = () => rows.isConnected && steadily(() => update(rows, shown.map(drawRow)));

  function isStale(queue) {
    const known = details.get(keyOf(queue));
    return mayTry("PeekQueue", queue) && (!known || (known.ready !== queue.ready && known.dueMs <= Date.now()));
  }

  /** Count the reasons of the rows that are shown, one queue at a time. */
  async function countShown() {
    if (isCounting) return;
    isCounting = true;
    await loadQueueVerdicts(["PeekQueue", "RedriveQueue"], shown);
    redraw();
    for (let next; rows.isConnected && (next = shown.find(isStale)); ) await countReasons(next);
    isCounting = false;
  }

  async function countReasons(queue) {
    const { name, vhost, ready } = queue,
      began = Date.now(),
      counts = new Counts(),
      known = { ready, counts: details.get(keyOf(queue))?.counts };
    details.set(keyOf(queue), known);
    function take(response) {
      counts.add(response);
      if (counts.progress.complete || !known.counts) known.counts = counts;
      redraw();
      return rows.isConnected;
    }
    const by = ["reason", "source", ...(isOfJobs(queue) ? ["error_type"] : [])],
      request = { name, by, filter: { states: ["ready", "blocked"] } };
    await scan("CountMessages", request, take, vhost).catch((error) => {
      Object.assign(known, { problem: error.message, ready: null }); // It is tried again.
      redraw();
    });
    known.dueMs = Date.now() + Math.max((Date.now() - began) * REST_FACTOR, known.problem ? RETRY_MS : 0);
  }

  async function list() {
    const found = await fetchListing("dead-letters"),
      unknown = found.queues.filter((queue) => mayBeLeftOver(queue) && !leftOver.has(keyOf(queue)));
    // The count of its reasons reports an error.
    for (const queue of unknown.slice(0, STEP))
      leftOver.set(keyOf(queue), await beginsWithJob(queue.name, queue.vhost).catch(() => false));
    return found;
  }

  return watch(
    list,
    (found) => {
      ({ queues } = found);
      const existJobs = found.has_jobs || queues.some(isOfJobs);
      noteJobs(existJobs);
      speakOfJobs(existJobs && queues.every(isOfJobs));
      setText(heading, existJobs ? "Failed jobs" : "Dead letters");
      heads.forEach((head, at) => setText(head.firstChild, inWords(COLUMNS[at][0])));
      arrange();
    },
  );
}
