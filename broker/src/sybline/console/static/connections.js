// The connections page: all AMQP connections with their channels, whether they publish, consume or idle.
import { vhostOf } from "./api.js";
import { count, filterBox, h, setText, table } from "./dom.js";
import { update } from "./live.js";
import { describeUnacked, endButton, watchSessions } from "./session_list.js";

const COLUMNS = { User: "", Client: "wide", Address: "wide", Member: "wide", Channels: "", Unacked: "", "": "" };
const CHANNEL_COLUMNS = { Channel: "n", Prefetch: "", Mode: "", Consumers: "n", Unacked: "n" };
const MODES = { CHANNEL_MODE_CONFIRM: "confirm", CHANNEL_MODE_TRANSACTION: "transaction" };
const SHOWN_MAX = 1000;

const cellsOf = ({ username, connection }) => [
  username,
  connection.client_name || "–",
  connection.address,
  connection.member,
  vhostOf(connection),
];

const describePrefetch = ({ prefetch, shared_prefetch: shared }) =>
  [prefetch && `${count(prefetch)} per consumer`, shared && `${count(shared)} per channel`].filter(Boolean).join(", ");

const drawChannel = (channel) =>
  h(
    "tr",
    h("td.n", String(channel.number)),
    h("td", describePrefetch(channel) || "not set"),
    h("td", MODES[channel.mode] ?? "no confirms"),
    h("td.n", count(channel.consumers)),
    h("td.n", count(channel.unacked)),
  );

const drawChannels = ({ id, connection: { address, channels, channel_count: total } }) =>
  h(
    "tr.channels",
    { "data-key": `channels of ${id}` },
    h(
      "td",
      { colspan: Object.keys(COLUMNS).length },
      h(
        "section",
        { "aria-label": `Channels of ${address}` },
        table(CHANNEL_COLUMNS, h("tbody", channels.map(drawChannel))),
        total > channels.length && h("p.none", `Showing ${count(channels.length)} of ${count(total)}.`),
      ),
    ),
  );

/** Return the row of a connection, and that of its channels. `opened` has the sessions that show theirs. */
function drawRows(session, opened, redraw) {
  const [user, client, address, member, vhost] = cellsOf(session),
    total = session.connection.channel_count; // It is absent until the member has reported it.
  const isOpen = total > 0 && opened.has(session.id);
  function onclick() {
    opened[isOpen ? "delete" : "add"](session.id);
    redraw();
  }
  const settings = { type: "button", "data-key": "channels", "aria-expanded": String(isOpen), onclick },
    toggle = h("button", settings, `${count(total)} ${total === 1 ? "channel" : "channels"}`);
  const row = h(
    "tr",
    { "data-key": session.id },
    h("td", user, h("small.in", vhost), h("small.where.narrow", address)),
    h("td.wide", client),
    h("td.wide", address),
    h("td.wide", member),
    h("td", total ? toggle : total === 0 ? "none" : "–"),
    h("td", describeUnacked(session.held)),
    h("td.do", endButton(session)),
  );
  return [row, isOpen && drawChannels(session)];
}

export function connectionsPage(main) {
  const rows = h("tbody"),
    rest = h("p.none"),
    filter = filterBox("Filter connections", draw, "Filter");
  const opened = new Set();
  let connections = [];
  main.append(
    h("header.head", h("h1", "AMQP connections"), h("div.search", filter, h("kbd", "/"))),
    h("section.card.table.consumers", table(COLUMNS, rows, "table.stacked"), rest),
  );

  function draw() {
    const wanted = filter.value.toLowerCase();
    const found = connections.filter((each) => cellsOf(each).some((cell) => cell.toLowerCase().includes(wanted)));
    update(
      rows,
      found.slice(0, SHOWN_MAX).map((each) => drawRows(each, opened, draw)),
    );
    const part = `Showing ${count(SHOWN_MAX)} of ${count(found.length)}. Use the filter to find others.`;
    const none = connections.length ? "No connection matches." : "There are no AMQP connections.";
    setText(rest, found.length > SHOWN_MAX ? part : found.length ? "" : none);
  }

  function take(sessions) {
    connections = sessions.filter((session) => session.connection);
    draw();
  }
  return watchSessions(take, { with_channels: true });
}
