// The table of a queue's messages, which are peeked and not consumed, with their actions.
import { call, can } from "./api.js";
import { bodyView, decode, fromBase64 } from "./body.js";
import { ask, command } from "./dialog.js";
import { age, button, h, pairs, put, setText, table } from "./dom.js";
import { PLACES } from "./readers.js";
import { explain } from "./redrive.js";

const PAGE = 50;
const COLUMNS = { "#": "n", Body: "", State: "wide", Due: "wider", Priority: "n wider", Age: "n", Failed: "n wide" };

/** Return a Unix time in milliseconds as local time, and how far ahead it is; "" for 0. */
function moment(ms) {
  if (!Number(ms)) return "";
  const aheadS = (Number(ms) - Date.now()) / 1000;
  return new Date(Number(ms)).toLocaleString() + (aheadS >= 1 ? ` (in ${age(aheadS)})` : "");
}

const STATE_LABELS = { MESSAGE_STATE_LEASED: "unacked", MESSAGE_STATE_WAITING: "parked" }; // as in the manual
const stateOf = ({ state }) => STATE_LABELS[state] ?? state.replace("MESSAGE_STATE_", "").toLowerCase();

const isRetained = (message) => stateOf(message) === "retained";

/** Return what steers the delivery of a message. */
const deliveryOf = (message) => [
  ["State", stateOf(message)],
  ["Due", moment(message.ready_at_ms)],
  ["Expires", moment(message.expires_at_ms)],
  ["Priority", message.priority > 0 && String(message.priority)],
  ["Group", message.group],
  ["Exchange", message.destination?.exchange],
  ["Routing key", message.destination?.routing_key],
];

const describeDeath = ({ queue, reason, count, at_ms: atMs }) =>
  `${queue}: ${explain(reason)}, ${count > 1 ? `${count} times, last ` : ""}at ${moment(atMs)}`;

/** Return a message's two rows: a summary, and the details that a click expands. */
function messageRows(queue, message, number, actions) {
  const bytes = fromBase64(message.body),
    body = decode(bytes, bytes.length < message.size),
    letter = message.dead_letter;
  const id = `message-${message.id}`,
    full = h("tr.full", { hidden: true, id });
  const toggled = { type: "button", "aria-expanded": "false", "aria-controls": id, onclick: toggle };
  const open = h("button.body", toggled, body.replaceAll(/\r?\n/g, " ⏎ ") || "(empty)");

  function toggle() {
    if (!full.hasChildNodes()) put(full, h("td", { colspan: Object.keys(COLUMNS).length }, drawWhole()));
    full.hidden = !full.hidden;
    open.setAttribute("aria-expanded", String(!full.hidden));
  }

  function drawWhole() {
    const { text, note, buttons } = bodyView(queue, message);
    const headers = Object.entries({ ...message.headers?.texts, ...message.headers?.data });
    return [
      h(
        "div.facts",
        h("span", "id ", h("code", message.id), note),
        h("span", actions(message), buttons),
      ),
      h("dl.pairs", pairs(deliveryOf(message))),
      letter &&
        h("p", `From ${letter.queue}: ${explain(letter.reason)}. Failed attempts: ${letter.failures}.`),
      letter?.deaths.length > 0 &&
        h("dl.pairs", h("div", h("dt", "Deaths"), letter.deaths.map((death) => h("dd", describeDeath(death))))),
      headers.length > 0 && h("p", headers.map(([key, value]) => `${key}: ${value}`).join(" · ")),
      ...text,
    ];
  }

  const failures = letter?.failures || message.failures;
  const row = h(
    "tr",
    h("td.n", isRetained(message) ? message.id : String(number)),
    h("td", open),
    h("td.wide", stateOf(message)),
    h("td.wider.due", moment(message.ready_at_ms) || "–"),
    h("td.n.wider", message.priority ? String(message.priority) : "–"),
    h("td.n", age(Number(message.age_ms) / 1000)),
    h("td.n.wide", failures ? h("span.warn", String(failures)) : "0"),
  );
  return [row, full];
}

/** Return the paged table of messages. `begin()` reloads the first page. */
export function messageTable(name) {
  const rows = h("tbody"),
    note = h("p", "Peeking does not consume messages."),
    more = h("button", { type: "button", hidden: true, onclick: () => load(next) }, "Show more");
  const mayPeek = can("PeekQueue", name);
  let next, shown, start;

  /** Return a button that does something to one message. */
  function act(message, title, text, line, method, kind) {
    const what = {
      title: `${title} this message`,
      text,
      action: title,
      danger: kind === "danger",
      shown: () => command(line, name, ["--id", message.id]),
      async run() {
        const response = await call(method, { name, ids: [message.id] });
        const changed = response.moved ?? response.purged;
        return changed === "0" ? "Failed: the message is gone, or the target queue is full." : "Done.";
      },
      done: begin,
    };
    return button(title, () => ask(what), kind);
  }

  const redrive = (message) =>
    act(
      message,
      "Redrive",
      "It returns to its source queue as a new message.",
      "queues redrive",
      "Queues/RedriveMessages",
    );
  const remove = (message) => act(message, "Delete", "It will be lost.", "queues purge", "Queues/PurgeQueue", "danger");
  const actions = (message) => [
    message.dead_letter && !isRetained(message) && can("RedriveQueue", name) && redrive(message),
    message.state === "MESSAGE_STATE_READY" && can("PurgeQueue", name) && remove(message),
  ];

  async function load(after) {
    try {
      const page = await call("Queues/PeekMessages", { name, page_size: PAGE, after, start, body_bytes_max: 20000 });
      if (after === "0") {
        rows.replaceChildren();
        shown = 0;
      }
      rows.append(...page.messages.flatMap((message) => messageRows(name, message, ++shown, actions)));
      next = page.next;
      more.hidden = next === "0";
      const none = start ? "There is no message from there on." : "The queue is empty.";
      setText(note, shown ? "Oldest first. Peeking does not consume messages." : none);
    } catch (error) {
      setText(note, error.message);
    }
  }

  function begin() {
    if (mayPeek) load("0");
    else setText(note, "You have no permission to peek at this queue's messages.");
  }
  begin();
  const again = button("Refresh", begin);
  const section = h(
    "section.card.table",
    h("header.head", h("div", h("h2", "Messages"), note), mayPeek && again),
    table(COLUMNS, rows, "table.messages"),
    more,
  );

  /** Add the form with which a stream is browsed by offset or time. */
  function offerSeeking() {
    const place = h("input", { "aria-label": "Start at", placeholder: "Offset, age or time", title: PLACES });
    function onsubmit(event) {
      event.preventDefault();
      start = place.value.trim();
      begin();
    }
    again.replaceWith(h("form.actions", { onsubmit }, place, h("button", { type: "submit" }, "Show")));
  }
  return { section, begin, offerSeeking };
}
