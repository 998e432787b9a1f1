// The consumers page: each session's user and unacked messages, and the AMQP connections.
import { call, can, listAll } from "./api.js";
import { ask, command } from "./dialog.js";
import { age, button, count, h, setText, table } from "./dom.js";
import { watch } from "./live.js";

const SESSION_COLUMNS = { User: "name", Unacked: "", "Last used": "n", "Session expires in": "n wide", "": "" };
const CONNECTION_COLUMNS = { User: "name", Client: "wide", Address: "", Member: "wide", Unacked: "", "": "" };
const CONNECTIONS_SHOWN = 1000;

/** Describe a session's unacked messages in a queue. A growing age reveals a consumer that hangs. */
const describe = ({ queue, messages, held_ms: ms }) =>
  `${count(Number(messages))} of ${queue}${Number(ms) < 1000 ? "" : ` for ${age(Number(ms) / 1000)}`}`;

/** Return one entry for each connection, with the unacked messages of all its consumers. */
function joinConnections(sessions) {
  const joined = new Map();
  for (const { username, connection, held } of sessions.filter((session) => session.connection)) {
    const id = connection.session;
    if (!joined.has(id)) joined.set(id, { id, username, connection, held: [] });
    joined.get(id).held.push(...held);
  }
  return [...joined.values()];
}

function end({ id, username, connection }) {
  const action = connection ? "Close connection" : "End session",
    consequence = connection ? "Its exclusive queues are deleted." : "The client must log in again.";
  ask({
    title: connection ? `Close the connection from ${connection.address}` : `End a session of ${username}`,
    text: `Its unacked messages are requeued without counting as failed attempts. ${consequence}`,
    action,
    danger: true,
    shown: () => command("sessions end", username, ["--id", id]),
    async run() {
      const { ended } = await call("Accounts/EndSessions", { id });
      return connection ? "The connection closes within two seconds." : `${ended} session ended.`;
    },
  });
}

const sessionRow = (session) =>
  h(
    "tr",
    h("td.name", session.username),
    h("td", session.held.map(describe).join(", ") || "–"),
    h("td.n", Number(session.used_ms_ago) < 1000 ? "now" : `${age(Number(session.used_ms_ago) / 1000)} ago`),
    h("td.n.wide", age(Number(session.ends_in_ms) / 1000)),
    h("td.do", can("DeleteUser") && button("End", () => end(session), "danger")),
  );

const connectionRow = (session) =>
  h(
    "tr",
    h("td.name", session.username),
    h("td.wide", session.connection.client_name || "–"),
    h("td", session.connection.address),
    h("td.wide", session.connection.member),
    h("td", session.held.map(describe).join(", ") || "–"),
    h("td.do", can("DeleteUser") && button("Close", () => end(session), "danger")),
  );

export function consumersPage(main) {
  const rows = h("tbody"),
    none = h("p.none"),
    connectionRows = h("tbody"),
    rest = h("p.none"),
    holding = h("input", { type: "checkbox", checked: true, onchange: draw });
  const amqp = h(
    "section.card.table",
    { hidden: true },
    h("header.head", h("h2", "AMQP connections")),
    table(CONNECTION_COLUMNS, connectionRows),
    rest,
  );
  const tables = h("div", h("section.card.table", table(SESSION_COLUMNS, rows), none), amqp);
  let sessions = [];
  main.append(
    h("header.head", h("h1", "Consumers"), h("label.check", holding, h("span", "Only with unacked messages"))),
    tables,
  );

  function draw() {
    const isShown = (session) => !holding.checked || session.held.length;
    const logins = sessions.filter((session) => !session.connection && isShown(session)),
      connections = joinConnections(sessions),
      shown = connections.filter(isShown).slice(0, CONNECTIONS_SHOWN);
    rows.replaceChildren(...logins.map(sessionRow));
    setText(none, logins.length ? "" : `No ${connections.length ? "gRPC or REST " : ""}consumer has unacked messages.`);
    amqp.hidden = !connections.length;
    connectionRows.replaceChildren(...shown.map(connectionRow));
    const part = `Showing ${count(shown.length)} of ${count(connections.length)}. "sybline sessions list" lists all.`;
    setText(rest, shown.length < connections.length ? part : "");
  }

  return watch(
    async () => {
      const found = await listAll("Accounts/ListSessions", "sessions");
      return { sessions: found, total: found.length };
    },
    (found) => {
      ({ sessions } = found);
      draw();
    },
    { still: tables },
  );
}
