// The messages of a queue: read without taking them, and each with what can be done to it.
import { call, can } from "./api.js";
import { bodyView, decode, fromBase64 } from "./body.js";
import { ask, command } from "./dialog.js";
import { age, button, h, put, setText, table } from "./dom.js";
import { explain } from "./redrive.js";

const PAGE = 50;
const COLUMNS = { "#": "n", Body: "", State: "wide", Age: "n", Failed: "n wide" };

/** Return the two rows of a message: one line, and below it all of it, which a click shows. */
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
      letter &&
        h("p", `From ${letter.queue}: ${explain(letter.reason)}. Failed attempts: ${letter.failures}.`),
      headers.length > 0 && h("p", headers.map(([key, value]) => `${key}: ${value}`).join(" · ")),
      ...text,
    ];
  }

  const failures = letter?.failures || message.failures;
  const row = h(
    "tr",
    h("td.n", String(number)),
    h("td", open),
    h("td.wide", message.state.replace("MESSAGE_STATE_", "").toLowerCase()),
    h("td.n", age(Number(message.age_ms) / 1000)),
    h("td.n.wide", failures ? h("span.warn", String(failures)) : "0"),
  );
  return [row, full];
}

/** The table of messages, page by page; `begin()` shows the first page anew. */
export function messageTable(name) {
  const rows = h("tbody"),
    note = h("p", "Looking takes nothing from consumers."),
    more = h("button", { type: "button", hidden: true, onclick: () => load(next) }, "Show more");
  const mayPeek = can("PeekQueue", name);
  let next, shown;

  /** Return a button that does something to one message. */
  function act(message, title, text, line, method, kind) {
    const what = {
      title: `${title} this message`,
      text,
      action: title,
      danger: kind === "danger",
      shown: () => command(line, name, ["--id", message.id]),
      async run() {
        const answer = await call(method, { name, ids: [message.id] });
        return (answer.moved ?? answer.purged) === "0" ? "Not possible: it is gone, or there is no room." : "Done.";
      },
      done: begin,
    };
    return button(title, () => ask(what), kind);
  }

  const moveBack = (message) =>
    act(
      message,
      "Move back",
      "It comes again as new, in the queue that it came from.",
      "queues redrive",
      "Queues/RedriveMessages",
    );
  const remove = (message) => act(message, "Delete", "It will be lost.", "queues purge", "Queues/PurgeQueue", "danger");
  const actions = (message) => [
    message.dead_letter && can("RedriveQueue", name) && moveBack(message),
    message.state === "MESSAGE_STATE_READY" && can("PurgeQueue", name) && remove(message),
  ];

  async function load(after) {
    try {
      const page = await call("Queues/PeekMessages", { name, page_size: PAGE, after, body_bytes_max: 20000 });
      if (after === "0") {
        rows.replaceChildren();
        shown = 0;
      }
      rows.append(...page.messages.flatMap((message) => messageRows(name, message, ++shown, actions)));
      next = page.next;
      more.hidden = next === "0";
      setText(note, shown ? "The oldest first. Looking takes nothing from consumers." : "The queue is empty.");
    } catch (error) {
      setText(note, error.message);
    }
  }

  function begin() {
    if (mayPeek) load("0");
    else setText(note, "You may not look at messages of this queue.");
  }
  begin();
  const again = button("Look again", begin);
  const section = h(
    "section.card.table",
    h("header.head", h("div", h("h2", "Messages"), note), mayPeek && again),
    table(COLUMNS, rows, "table.messages"),
    more,
  );
  return { section, begin };
}
