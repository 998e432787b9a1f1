// The schedules page: the periodic jobs of one virtual host, or of all.
import { link, pathOf } from "./address.js";
import { call, listAll, listInVhosts, loadQueueVerdicts, mayTry, vhostOf } from "./api.js";
import { ask, clusterCommand } from "./dialog.js";
import { age, button, count, h, setText, table } from "./dom.js";
import { update, watch } from "./live.js";
import { pathOfWideSearch, term } from "./scan.js";

const SHOWN_MAX = 500;
const OVERVIEW_MAX = 5;
const RUN_POLL_MS = 500;
const COLUMNS = {
  Schedule: "",
  Queue: "wide",
  "Last sent": "wide",
  "Next run": "wide",
  Runs: "n wide",
  Skipped: "n wide",
  Gaps: "n wide",
  Status: "",
  "": "",
};
const ACTIONS = {
  Pause: ["ConfigureSchedule", { paused: true }, "paused", "Its runs are skipped until you resume it."],
  Resume: ["ConfigureSchedule", { paused: false }, "resumed", "It runs at its next time, and its status is reset."],
  Forget: ["ForgetSchedule", {}, "forgotten", "Its counts and its pause are lost. A running scheduler adds it again."],
};
const TIME = new Intl.DateTimeFormat("en", { dateStyle: "medium", timeStyle: "long", hourCycle: "h23" });
const keyOf = ({ vhost, queue, name }) => JSON.stringify([vhost, queue, name]);
const queueOf = ({ queue, vhost }) => ({ name: queue, vhost });
const formatTime = (ms) => (Number(ms) ? TIME.format(Number(ms)) : "–");

function actionButton(action, { queue, name, vhost }) {
  const [method, fields, result, text] = ACTIONS[action];
  const open = () =>
    ask({
      title: `${action} schedule ${name}`,
      text,
      action,
      shown: () => clusterCommand(`schedules ${action.toLowerCase()}`, queue, name, ["--vhost", vhost]),
      async run() {
        await call(`Queues/${method}`, { name: queue, schedule: name, ...fields }, vhost);
        return `${name} is ${result}.`;
      },
    });
  return button(action, open);
}

function runNow({ queue, name, vhost }) {
  const request = { name: queue, schedule: name };
  ask({
    title: `Run schedule ${name} now`,
    text: "A scheduler sends one extra run, even if the schedule is paused. The regular runs keep their times.",
    action: "Run now",
    shown: () => clusterCommand("schedules run-now", queue, name, ["--vhost", vhost]),
    async run(_, say) {
      let run = await call("Queues/RunSchedule", request, vhost);
      while (run.status === "waiting" && say("Waiting for a scheduler. Closing this dialog does not cancel the run.")) {
        await new Promise((resolve) => setTimeout(resolve, RUN_POLL_MS));
        run = await call("Queues/RunSchedule", { ...request, due_at_ms: run.due_at_ms }, vhost);
      }
      if (run.status !== "sent") throw new Error(`${name}: ${run.text}.`);
      return `${name}: ${run.text}.`;
    },
  });
}

/** Return what is wrong with a schedule, or "". */
function troubleOf({ paused, overdue_ms: overdue, missed_at_ms: missed, skipped_in_a_row: skipped }) {
  if (paused) return "";
  if (Number(overdue)) return `Overdue by ${age(overdue / 1000)}`;
  if (Number(missed)) return `Missed ${TIME.format(Number(missed))}`;
  return Number(skipped) ? `Skipping (${count(Number(skipped))} in a row)` : "";
}

function status(schedule) {
  if (troubleOf(schedule)) return h("strong", troubleOf(schedule));
  if (schedule.paused) return "Paused";
  return Number(schedule.next_run_at_ms) ? "On time" : "No next run";
}

// Any queue may hold its dead letters.
const failuresLink = ({ job, vhost }) =>
  h("a", { href: pathOfWideSearch(`${job ? `${term("job", job)} ` : ""}state:failed`, vhost) }, "Find failed runs");

// Resuming also clears a missed or skipping status.
function actionsOf({ paused, missed_at_ms: missed, skipped_in_a_row: skipped }) {
  if (paused) return ["Resume", "Forget"];
  return Number(missed) || Number(skipped) ? ["Resume", "Pause", "Forget"] : ["Pause", "Forget"];
}

const countsOf = ({ runs, skipped, gaps }) =>
  `Runs: ${count(Number(runs))}, skipped: ${count(Number(skipped))}, gaps: ${count(Number(gaps))}`;

const drawRow = (each) =>
  h(
    "tr",
    { "data-key": keyOf(each) },
    h(
      "td.text",
      each.name,
      h("small.in", vhostOf(each)),
      h("small.where.narrow", `Last sent: ${formatTime(each.last_run_at_ms)}`),
      h("small.where.narrow", `Next run: ${formatTime(each.next_run_at_ms)}`),
      h("small.where.narrow", countsOf(each)),
      h("div.links", failuresLink(each)),
    ),
    h("td.text.wide", h("a", { href: pathOf(each.queue, each.vhost) }, each.queue)),
    [each.last_run_at_ms, each.next_run_at_ms].map((ms) => h("td.wide", formatTime(ms))),
    [each.runs, each.skipped, each.gaps].map((number) => h("td.n.wide", count(Number(number)))),
    h("td.text", status(each)),
    h(
      "td.do.many",
      mayTry("CreateQueue", queueOf(each)) && [
        button("Run now", () => runNow(each)),
        ...actionsOf(each).map((action) => actionButton(action, each)),
      ],
    ),
  );

async function listSchedules(fields) {
  const schedules = await listInVhosts((vhost) => listAll("Queues/ListSchedules", "schedules", fields, vhost));
  schedules.sort((a, b) => b.overdue_ms - a.overdue_ms || !troubleOf(a) - !troubleOf(b));
  return { schedules, total: schedules.length };
}

function describeTotal(total) {
  if (total > SHOWN_MAX) return `${SHOWN_MAX} of ${count(total)} are shown. sybline schedules list prints all.`;
  return total ? "" : "There are no schedules. They appear when a scheduler such as Celery's beat sends periodic jobs.";
}

/** Return the overview's section of the schedules in trouble, and the function that stops its updates. */
export function troubledSchedules() {
  const title = h("h2"),
    list = h("ul.todo"),
    section = h("section.card.list", { hidden: true }, title, list);
  function drawTrouble(each) {
    const name = h("b", each.name, h("small.in", vhostOf(each))),
      kind = h("span.warn", each.status || "overdue"),
      place = h("span", `${troubleOf(each) || "Paused"}, in the queue ${each.queue}.`);
    return h("li", { "data-key": keyOf(each) }, h("a", { href: link("schedules") }, name, kind, place));
  }
  function draw({ schedules }) {
    const troubled = schedules.filter((each) => each.paused || troubleOf(each));
    section.hidden = !troubled.length;
    setText(title, `${count(troubled.length)} ${troubled.length === 1 ? "schedule needs" : "schedules need"} attention`);
    update(list, troubled.slice(0, OVERVIEW_MAX).map(drawTrouble));
  }
  const load = () => listSchedules({ needs_attention: true });
  // The overview's other sections report a cluster that does not respond.
  return { section, stop: watch(load, draw, { failed: () => (section.hidden = true) }) };
}

export function schedulesPage(main) {
  const rows = h("tbody"),
    note = h("p.none");
  main.append(h("header.head", h("h1", "Schedules")), h("section.card.table.dense", table(COLUMNS, rows), note));
  return watch(
    async () => {
      const found = await listSchedules({});
      await loadQueueVerdicts(["CreateQueue"], found.schedules.slice(0, SHOWN_MAX).map(queueOf));
      return found;
    },
    ({ schedules, total }) => {
      update(rows, schedules.slice(0, SHOWN_MAX).map(drawRow));
      setText(note, describeTotal(total));
    },
  );
}
