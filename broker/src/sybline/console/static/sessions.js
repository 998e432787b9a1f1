// The sessions page: each session's user and unacked messages.
import { mySession } from "./api.js";
import { age, count, h, setText, table } from "./dom.js";
import { update } from "./live.js";
import { describeUnacked, endButton, watchSessions } from "./session_list.js";

const COLUMNS = { User: "", Unacked: "", "Last write": "n", "Expires in": "n wide", "": "" };
const SHOWN_MAX = 1000;

const drawRow = (session) =>
  h(
    "tr",
    { "data-key": session.id },
    h(
      "td.text",
      session.username,
      session.id === mySession() && h("small.where", "your session"),
      session.connection && h("small.where", `AMQP, ${session.connection.address}`),
    ),
    h("td.text", describeUnacked(session.held)),
    h("td.n", session.connection ? "–" : describeUse(Number(session.used_ms_ago))),
    h("td.n.wide", age(Number(session.ends_in_ms) / 1000)),
    h("td.do", endButton(session)),
  );

const describeUse = (msAgo) => (msAgo < 1000 ? "now" : `${age(msAgo / 1000)} ago`);

export function sessionsPage(main) {
  const rows = h("tbody"),
    rest = h("p.none"),
    holding = h("input", { type: "checkbox", onchange: draw });
  let sessions = [];
  main.append(
    h("header.head", h("h1", "Sessions"), h("label.check", holding, h("span", "Only with unacked messages"))),
    h("section.card.table", table(COLUMNS, rows, "table.stacked"), rest),
  );

  function draw() {
    const found = sessions.filter((session) => !holding.checked || session.held.length);
    update(rows, found.slice(0, SHOWN_MAX).map(drawRow));
    const part = `Showing ${count(SHOWN_MAX)} of ${count(found.length)}. "sybline sessions list" lists all.`;
    setText(rest, found.length > SHOWN_MAX ? part : found.length ? "" : "No session has unacked messages.");
  }

  return watchSessions((found) => {
    sessions = found.toSorted((a, b) => Boolean(b.held.length) - Boolean(a.held.length));
    draw();
  });
}
