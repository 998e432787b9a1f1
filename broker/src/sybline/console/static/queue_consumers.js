// The table of a queue's consumers. Those with the oldest unacked messages are first.
import { age, count, h, rate, setText, table } from "./dom.js";
import { update } from "./live.js";
import { linkTo, narrowed, pathOfSearch } from "./scan.js";
import { inWords, t, titled } from "./words.js";

const COLUMNS = { User: "", Address: "", Member: "wide", Kind: "wider", Prefetch: "n", Unacked: "n", Oldest: "n wide" };
const READER_TITLES = ["Out / s", "Reader"]; // They replace the last two, which members do not track for a stream.
const KINDS = { CONSUMER_KIND_STREAM: "push", CONSUMER_KIND_POLLING: "polling" };
const ROWS_MAX = 100;

function drawRow(consumer, { name, stream: isReader }) {
  const { username, address, member, kind, protocol, prefetch, unacked, oldest_unacked_ms: ms, session } = consumer;
  const held = count(Number(unacked)),
    link = linkTo(() => pathOfSearch(name, narrowed("session", session))),
    jobs = Number(unacked) ? h("a", { ...link, title: "Show its running jobs" }, held) : held;
  return h(
    "tr",
    { "data-key": session },
    h("td", { title: `Session ${session}` }, username || "–", h("small.where", consumer.client_name)),
    h("td", address || "–"),
    h("td.wide", member || "–"),
    h("td.wider", [protocol?.toUpperCase(), KINDS[kind]].filter(Boolean).join(" ") || "–"),
    h("td.n", kind in KINDS ? count(prefetch) : "–"),
    h("td.n", isReader ? rate(consumer.rate ?? null) : jobs),
    h("td.n.wide", isReader ? consumer.reader || "–" : age(Number(ms) / 1000)),
  );
}

function explain({ consumers }) {
  if (!consumers.length) return "No consumer is connected.";
  if (consumers.length > ROWS_MAX) return `The ${ROWS_MAX} with the oldest unacked messages.`;
  if (consumers.some((each) => !each.username)) return "To see other users, you need the permission ListAccounts.";
  return "";
}

/** Return the section, and `draw(queue)`, which takes a queue as GetQueue returns it. */
export function consumerTable() {
  const rows = h("tbody"),
    note = h("p"),
    list = table(titled(COLUMNS), rows, "table.consumers");
  list.hidden = true;
  return {
    section: h("section.card.table", h("header.head", h("div", h("h2", t`Consumers`), note)), list),
    draw(queue) {
      setText(note, inWords(explain(queue)));
      if (queue.stream) [...list.rows[0].cells].slice(-2).forEach((head, at) => setText(head, READER_TITLES[at]));
      list.hidden = !queue.consumers.length;
      update(rows, queue.consumers.slice(0, ROWS_MAX).map((each) => drawRow(each, queue)));
    },
  };
}
