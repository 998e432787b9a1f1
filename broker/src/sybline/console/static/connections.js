// The connections page: all AMQP connections, whether they publish, consume or idle.
import { count, h, setText, table } from "./dom.js";
import { describeUnacked, endButton, watchSessions } from "./sessions.js";

const COLUMNS = { User: "", Client: "wide", Address: "", Member: "wide", Unacked: "", "": "" };
const SHOWN_MAX = 1000;

const cellsOf = ({ username, connection }) => [
  username,
  connection.client_name || "–",
  connection.address,
  connection.member,
];

function drawRow(session) {
  const [user, client, address, member] = cellsOf(session);
  return h(
    "tr",
    h("td", user),
    h("td.wide", client),
    h("td", address),
    h("td.wide", member),
    h("td", describeUnacked(session.held)),
    h("td.do", endButton(session)),
  );
}

export function connectionsPage(main) {
  const rows = h("tbody"),
    rest = h("p.none"),
    filter = h("input", { type: "search", placeholder: "Filter", "aria-label": "Filter connections", oninput: draw });
  let connections = [];
  main.append(
    h("header.head", h("h1", "AMQP connections"), h("div.search", filter, h("kbd", "/"))),
    h("section.card.table.consumers", table(COLUMNS, rows), rest),
  );

  function draw() {
    const wanted = filter.value.toLowerCase();
    const found = connections.filter((each) => cellsOf(each).some((cell) => cell.toLowerCase().includes(wanted)));
    rows.replaceChildren(...found.slice(0, SHOWN_MAX).map(drawRow));
    const part = `Showing ${count(SHOWN_MAX)} of ${count(found.length)}. Use the filter to find others.`;
    const none = connections.length ? "No connection matches." : "There are no AMQP connections.";
    setText(rest, found.length > SHOWN_MAX ? part : found.length ? "" : none);
  }

  return watchSessions((found) => {
    connections = found.filter((session) => session.connection);
    draw();
  }, rows);
}
