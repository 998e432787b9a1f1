// The table of a queue's consumers. Those with the oldest unacked messages are first.
import { age, count, h, setText, table } from "./dom.js";

const COLUMNS = { User: "", Address: "", Member: "wide", Kind: "wider", Prefetch: "n", Unacked: "n", Oldest: "n wide" };
const KINDS = { CONSUMER_KIND_STREAM: "push", CONSUMER_KIND_POLLING: "polling" };
const ROWS_MAX = 100;

function drawRow({ username, address, member, kind, protocol, prefetch, unacked, oldest_unacked_ms: ms, session }) {
  return h(
    "tr",
    h("td", { title: `Session ${session}` }, username || "–"),
    h("td", address || "–"),
    h("td.wide", member || "–"),
    h("td.wider", [protocol?.toUpperCase(), KINDS[kind]].filter(Boolean).join(" ") || "–"),
    h("td.n", kind in KINDS ? count(prefetch) : "–"),
    h("td.n", count(Number(unacked))),
    h("td.n.wide", age(Number(ms) / 1000)),
  );
}

function explain({ consumers, counts }) {
  if (!consumers.length && Number(counts.leased)) return "This member is too old to list consumers.";
  if (!consumers.length) return "No consumer is connected.";
  if ("retained" in counts) return "The unacked messages of a stream's readers are not counted.";
  if (consumers.length > ROWS_MAX) return `The ${ROWS_MAX} with the oldest unacked messages.`;
  if (consumers.some((each) => !each.username)) return "To see other users, you need the permission ListAccounts.";
  return "";
}

/** Return the section, and `draw(queue)`, which takes a queue as GetQueue returns it. */
export function consumerTable() {
  const rows = h("tbody"),
    note = h("p"),
    list = table(COLUMNS, rows, "table.consumers");
  list.hidden = true;
  let before;
  return {
    section: h("section.card.table", h("header.head", h("div", h("h2", "Consumers"), note)), list),
    draw(queue) {
      setText(note, explain(queue));
      list.hidden = !queue.consumers.length;
      const drawn = queue.consumers.slice(0, ROWS_MAX).map(drawRow),
        text = JSON.stringify(drawn.map((row) => [...row.cells].map((cell) => cell.textContent)));
      if (text !== before) rows.replaceChildren(...drawn); // New rows would drop a selected address.
      before = text;
    },
  };
}
