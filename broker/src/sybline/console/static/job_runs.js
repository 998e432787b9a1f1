// The finished runs of a queue's job history, for the search and for a job's page.
import { pathOfJob } from "./address.js";
import { vhostOf } from "./api.js";
import { button, count, duration, h, moment, put, table } from "./dom.js";
import { drawState } from "./message_details.js";
import { callWhenFree } from "./scan.js";

const COLUMNS = { Run: "", Outcome: "", Tenant: "wide", Worker: "wide", Took: "n wide" };
const [FIRST_PAGE, PAGE] = [10, 50];

const drawRow = (run, title) =>
  h(
    "tr",
    h(
      "td.text",
      title,
      h("small.where", moment(run.ended_at_ms)),
      h("small.where.narrow", [run.group, run.worker].filter(Boolean).join(" · ")),
      run.error !== "" && h("p.error", run.error),
      run.frames.length > 0 && h("small.where", `at ${run.frames[0]}`),
    ),
    h("td", drawState(run.outcome)),
    h("td.text.wide", run.group || "–"),
    h("td.text.wide", run.worker || "–"),
    h("td.n.wide", duration(run.ended_at_ms - run.started_at_ms)),
  );

/** Draw runs, each under `titleOf(run)`, and what the last response of FindJobRuns says that the history lacks. */
export function drawRuns(runs, titleOf, { gaps, since_ms: sinceMs }) {
  const rows = runs.map((run) => drawRow(run, titleOf(run)));
  return [
    rows.length > 0 && table(COLUMNS, h("tbody", rows), "table.runs"),
    ...gaps.map(({ text }) => h("p.hint", h("span.warn", "incomplete "), text)),
    Number(sinceMs) > 0 && h("p.hint", `The history begins at ${moment(sinceMs)}.`),
  ];
}

/** As `queueSearch` in search.js, for the history of a queue. It also shows up without a match, to say what it covers. */
export function historySearch(queue, { filter, words, outcomes }, resume) {
  const { name, vhost } = queue,
    section = h("section.card.table.found", { hidden: true, "aria-label": `History of ${name}` }),
    request = { name, filter, words, outcomes, loose: true },
    runs = [];
  let wanted = FIRST_PAGE,
    isComplete = false;
  const more = button("Show more", () => {
    wanted += PAGE;
    resume();
  });
  const titleOf = ({ job, job_id: id }) =>
    id ? h("a", { href: pathOfJob(name, id, vhost), title: id }, job || id) : h("b", job || "(no name)");

  async function step() {
    const page = await callWhenFree("FindJobRuns", { ...request, page_size: wanted - runs.length }, vhost);
    [request.cursor, isComplete] = [page.progress.cursor, page.progress.complete];
    runs.push(...page.runs);
    const note = `Finished runs that match${isComplete ? "" : " so far"}: ${count(runs.length)}. Newest first.`;
    put(
      section,
      h("header", h("h2", `History of ${name}`, h("small.in", vhostOf(queue))), h("p", note)),
      drawRuns(runs, titleOf, page),
      !isComplete && runs.length >= wanted && more,
    ).hidden = false;
  }
  return { section, step, found: () => runs.length, wantsMore: () => !isComplete && runs.length < wanted };
}
