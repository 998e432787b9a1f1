// A table of one queue's messages, with the actions on one row and on the selected rows.
import { pathOfJob } from "./address.js";
import { call, mayTry, vhostOf } from "./api.js";
import { decode, fromBase64 } from "./body.js";
import { ask, clusterCommand } from "./dialog.js";
import { age, button, count, h, isUsed, messages, moment, put, setText, table } from "./dom.js";
import { cancelButtons } from "./job_cancel.js";
import { countFailures, describeState, drawMessage } from "./message_details.js";
import { labelOf } from "./scan.js";
import { inWords, speaksOfJobs } from "./words.js";

export const BODY_BYTES = 20000;
let rowsMade = 0;
const ACTIONS = [
  {
    title: "Redrive",
    ofSelected: "Redrive selected",
    permission: "RedriveQueue",
    applies: (message) => message.dead_letter && ["ready", "blocked"].includes(stateOf(message)),
    text: "Each returns to its source queue as a new message.",
    line: "queues redrive",
    method: "Queues/RedriveMessages",
    result: ["moved", "moved", "gone, or the target queue is full"],
  },
  {
    title: "Run now",
    ofSelected: "Run selected now",
    permission: "PurgeQueue",
    applies: (message) => ["scheduled", "delayed"].includes(stateOf(message)),
    text: "The delay ends. Pauses and rate limits still apply.",
    line: "queues run-now",
    method: "Queues/RunMatching",
    result: ["released", "made ready", "gone, or no longer delayed"],
  },
  {
    title: "Reschedule",
    ofSelected: "Reschedule selected",
    permission: "PurgeQueue",
    applies: (message) => ["scheduled", "delayed"].includes(stateOf(message)),
    text: "Only the due time changes. The body, the headers, the tenant and the unique key stay.",
    fields: [{ name: "delay", label: "Due in how many seconds from now", type: "number", min: 1, required: true }],
    line: "queues reschedule",
    method: "Queues/RescheduleMessages",
    result: ["rescheduled", "rescheduled", "gone, or no longer delayed"],
  },
  {
    title: "Delete",
    ofSelected: "Delete selected",
    kind: "danger",
    permission: "PurgeQueue",
    applies: (message) => !["unacked", "retained"].includes(stateOf(message)),
    text: "This cannot be undone.",
    line: "queues purge",
    method: "Queues/PurgeQueue",
    result: ["purged", "deleted", "gone, or unacked"],
  },
];
const COLUMNS = {
  "": "",
  "#": "n",
  Job: "job",
  Group: "group wide",
  Message: "",
  State: "wide",
  Due: "wider due",
  Priority: "n wider priority",
  Age: "n",
  Failed: "n wide",
};

const JOB_TITLES = { Group: "Tenant", Message: "Call", Failed: "Failures" };
const JOB_COLUMNS = Object.fromEntries(Object.entries(COLUMNS).map(([key, kind]) => [JOB_TITLES[key] ?? key, kind]));

const stateOf = ({ state }) => labelOf(state);

const isRetained = (message) => stateOf(message) === "retained";

/** Return the line of a row that says where a job runs, or else where it has failed. */
function describeWhere({ running, frames }) {
  if (running) return `on ${running.worker || "a worker without a name"} since ${moment(running.since_ms)}`;
  return frames.length ? `at ${frames[0]}` : "";
}

/** Return a message's two rows: a summary, and the details that a click expands. */
function messageRows(queue, message, number, box, onChange) {
  const bytes = fromBase64(message.body),
    body = decode(bytes, bytes.length < message.size),
    source = (message.job_state === "failed" && message.dead_letter?.queue) || queue.name,
    href = message.job_id !== "" && pathOfJob(source, message.job_id, queue.vhost),
    where = describeWhere(message);
  const id = `message-${++rowsMade}`, // Several queues can hold the same message.
    full = h("tr.full", { hidden: true, id });
  const toggled = { type: "button", "aria-expanded": "false", "aria-controls": id, onclick: toggle };
  const open = h("button.body", toggled, (message.call ?? body).replaceAll(/\r?\n/g, " ⏎ ") || "(empty)");

  function toggle() {
    if (!full.hasChildNodes()) put(full, h("td", { colspan: Object.keys(COLUMNS).length }, drawWhole()));
    full.hidden = !full.hidden;
    open.setAttribute("aria-expanded", String(!full.hidden));
  }

  function drawWhole() {
    const page = href && h("a", { href }, "Open the job's page");
    return drawMessage(queue, message, [...actionButtons(queue, message, onChange), page]);
  }

  const failures = countFailures(message),
    names = [h("b", { title: message.job }, message.job), h("small", { title: message.job_id }, message.job_id)];
  const row = h(
    "tr",
    h("td.select", box),
    h("td.n", isRetained(message) ? message.id : String(number)),
    h("td.job", href ? h("a", { href }, names) : names),
    h("td.group.wide", { title: message.group }, message.group),
    h(
      "td.preview",
      open,
      message.error !== "" && h("small.warn", { title: message.error }, message.error),
      where !== "" && h("span.where", where),
    ),
    h("td.wide", describeState(message)),
    h("td.wider.due", moment(message.ready_at_ms) || "–"),
    h("td.n.wider.priority", message.priority ? String(message.priority) : "–"),
    h("td.n", age(Number(message.age_ms) / 1000)),
    h("td.n.wide", failures ? h("span.warn", String(failures)) : "0"),
  );
  return [row, full];
}

/** Open the dialog of an action on those of the chosen messages to which it applies. */
function act({ title, kind, applies, text, fields, line, method, result }, { name, vhost }, chosen, done) {
  const ids = chosen.filter(applies).map(({ id }) => id),
    others = chosen.length - ids.length;
  if (!ids.length) return; // A request without ids would mean all messages.
  ask({
    title: `${inWords(title)}: ${messages(ids.length)} of ${[name, vhostOf({ vhost })].filter(Boolean).join(" in ")}`,
    text: inWords(text) + (others ? ` Left out, because this does not apply to their state: ${count(others)}.` : ""),
    action: inWords(title),
    danger: kind === "danger",
    fields,
    shown: ({ delay }) =>
      clusterCommand(line, name, ...ids.map((id) => ["--id", id]), ["--delay", delay], ["--vhost", vhost]),
    async run({ delay }) {
      const [field, verb, cause] = [result[0], ...result.slice(1).map(inWords)],
        changed = Number((await call(method, { name, ids, delay_ms: delay && delay * 1000 }, vhost))[field]),
        rest = ids.length - changed;
      return `${messages(changed)} ${verb}.${rest ? ` Not ${verb}: ${count(rest)} (${cause}).` : ""}`;
    },
    done,
  });
}

/** Return the buttons for what the user may do to one message. */
export const actionButtons = (queue, message, done) => [
  ...ACTIONS.filter(({ permission, applies }) => mayTry(permission, queue) && applies(message)).map((each) =>
    button(inWords(each.title), () => act(each, queue, [message], done), each.kind),
  ),
  ...cancelButtons(queue, message, done),
];

/**
 * Return the `elements` of the table for a queue {name, vhost}, `append(messages)`, `clear()`, `isInUse()`, and the
 * `shown` ones.
 * onChange: Is called after an action.
 */
export function messageList(queue, onChange) {
  const allowed = ACTIONS.filter(({ permission }) => mayTry(permission, queue)),
    shown = [],
    boxes = new Map(); // By message.
  const rows = h("tbody"),
    list = table(speaksOfJobs() ? JOB_COLUMNS : COLUMNS, rows, "table.messages"),
    all = h("input", { type: "checkbox", "aria-label": "Select all shown", hidden: true, onchange: selectAll }),
    number = h("b");
  const selected = () => shown.filter((message) => boxes.get(message)?.checked);
  const buttons = allowed.map((each) =>
      button(inWords(each.ofSelected), () => act(each, queue, selected(), onChange), each.kind),
    ),
    bar = h("div.selection", { hidden: true }, number, buttons);
  list.querySelector("thead td").append(all);

  function showSelection() {
    const chosen = selected();
    bar.hidden = !chosen.length;
    setText(number, `${count(chosen.length)} selected`);
    allowed.forEach(({ applies }, at) => (buttons[at].hidden = !chosen.some(applies)));
    all.hidden = !boxes.size;
    all.checked = boxes.size > 0 && chosen.length === boxes.size;
    all.indeterminate = chosen.length > 0 && !all.checked;
  }

  function selectAll() {
    boxes.forEach((box) => (box.checked = all.checked));
    showSelection();
  }

  function drawRows(message) {
    const own = allowed.filter(({ applies }) => applies(message)),
      place = shown.push(message),
      label = `Select message ${place}`;
    if (own.length) boxes.set(message, h("input", { type: "checkbox", "aria-label": label, onchange: showSelection }));
    return messageRows(queue, message, place, boxes.get(message), onChange);
  }

  function append(found) {
    if (!shown.length) rows.replaceChildren();
    rows.append(...found.flatMap(drawRows));
    const kinds = {
      "with-jobs": shown.some(({ job, job_id: id }) => job || id),
      "only-calls": shown.every((message) => message.call),
      "with-groups": shown.some(({ group }) => group),
      "with-due": shown.some(({ ready_at_ms: ms }) => Number(ms)),
      "with-priorities": shown.some(({ priority }) => priority),
    };
    for (const [kind, isSo] of Object.entries(kinds)) list.classList.toggle(kind, isSo);
    showSelection();
  }

  /** The old rows stay until the next ones come, so that the page does not jump. They can no longer be selected. */
  function clear() {
    boxes.forEach((box) => Object.assign(box, { checked: false, disabled: true }));
    boxes.clear();
    shown.length = 0;
    showSelection();
  }

  /** Return whether the user points at the rows, or has selected or opened one. */
  const isInUse = () =>
    isUsed(list) ||
    rows.querySelector(":checked, [aria-expanded=true]") !== null ||
    (!getSelection().isCollapsed && rows.contains(getSelection().anchorNode));
  return { elements: [list, bar], shown, append, clear, isInUse };
}
