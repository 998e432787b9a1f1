// The schedules page: the periodic jobs of one virtual host, or of all.
import { pathOf } from "./address.js";
import { call, can, listAll, listInVhosts, vhostOf } from "./api.js";
import { ask, clusterCommand } from "./dialog.js";
import { age, button, count, h, put, setText, table } from "./dom.js";
import { watch } from "./live.js";

const SHOWN_MAX = 500;
const COLUMNS = {
  Schedule: "",
  Queue: "wide",
  "Last run": "wide",
  "Next run": "wide",
  Runs: "n wide",
  Skipped: "n wide",
  Gaps: "n wide",
  Status: "",
  "": "",
};
const ACTIONS = {
  Pause: ["ConfigureSchedule", { paused: true }, "paused", "Its runs are skipped until you resume it."],
  Resume: ["ConfigureSchedule", { paused: false }, "resumed", "It runs again at its next time."],
  Forget: ["ForgetSchedule", {}, "forgotten", "Its counts and its pause are lost. A running scheduler adds it again."],
};
const TIME = new Intl.DateTimeFormat("en", { dateStyle: "medium", timeStyle: "long", hourCycle: "h23" });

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

function status({ paused, overdue_ms: overdue, next_run_at_ms: next }) {
  if (paused) return "Paused";
  if (Number(overdue)) return h("strong", `Overdue by ${age(overdue / 1000)}`);
  return Number(next) ? "On time" : "No next run";
}

const drawRow = (each) =>
  h(
    "tr",
    h("td.text", each.name, h("small.in", vhostOf(each))),
    h("td.text.wide", h("a", { href: pathOf(each.queue, each.vhost) }, each.queue)),
    [each.last_run_at_ms, each.next_run_at_ms].map((ms) => h("td.wide", Number(ms) ? TIME.format(Number(ms)) : "–")),
    [each.runs, each.skipped, each.gaps].map((number) => h("td.n.wide", count(Number(number)))),
    h("td.text", status(each)),
    h(
      "td.do",
      can("CreateQueue") && [each.paused ? "Resume" : "Pause", "Forget"].map((action) => actionButton(action, each)),
    ),
  );

async function listSchedules() {
  const schedules = await listInVhosts((vhost) => listAll("Queues/ListSchedules", "schedules", {}, vhost));
  schedules.sort((a, b) => b.overdue_ms - a.overdue_ms);
  return { schedules, total: schedules.length };
}

function describeTotal(total) {
  if (total > SHOWN_MAX) return `${SHOWN_MAX} of ${count(total)} are shown. sybline schedules list prints all.`;
  return total ? "" : "There are no schedules. They appear when a scheduler such as Celery's beat sends periodic jobs.";
}

export function schedulesPage(main) {
  const rows = h("tbody"),
    note = h("p.none");
  main.append(h("header.head", h("h1", "Schedules")), h("section.card.table.dense", table(COLUMNS, rows), note));
  return watch(
    listSchedules,
    ({ schedules, total }) => {
      put(rows, schedules.slice(0, SHOWN_MAX).map(drawRow));
      setText(note, describeTotal(total));
    },
    { still: rows },
  );
}
