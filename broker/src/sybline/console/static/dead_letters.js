// The dead letters page: the queues that hold dead letters, with their source queues and reasons.
import { pathOf } from "./address.js";
import { call, can, fetchData } from "./api.js";
import { age, button, count, h, setText, table } from "./dom.js";
import { watch } from "./live.js";
import { countRedrivable, explain, redriveDialog } from "./redrive.js";

const COLUMNS = { Queue: "name", From: "wide", Messages: "n", Reason: "", Oldest: "n wide", "": "" };
const PEEKED_MAX = 1000; // Messages to peek per queue, to count the reasons.
const SOURCES_SHOWN = 3;

export function deadLettersPage(main) {
  const rows = h("tbody"),
    none = h("p.none");
  const reasons = new Map(); // By queue. Fetched again when the number of messages to peek changes.
  main.append(
    h("header.head", h("h1", "Dead letters")),
    h("div.card.table", table(COLUMNS, rows), none),
  );

  /** Return where the messages of a queue come from, and why. */
  async function explainAll({ name, ready, origin }) {
    const peeked = Math.min(ready, PEEKED_MAX),
      known = reasons.get(name);
    if (known?.peeked === peeked) return known;
    const { messages } = await call("Queues/PeekMessages", { name, page_size: PEEKED_MAX, body_bytes_max: 1 });
    const letters = messages.filter((message) => origin !== null || message.dead_letter);
    const found = Map.groupBy(letters, (message) => message.dead_letter?.reason ?? "");
    const text = [...found]
      .map(([reason, some]) => `${count(some.length)}${some.length === PEEKED_MAX ? "+" : ""} ${explain(reason)}`)
      .join(", ");
    const sources = [...new Set(letters.flatMap((message) => message.dead_letter?.queue ?? []))];
    const from = sources.slice(0, SOURCES_SHOWN).join(", ") + (sources.length > SOURCES_SHOWN ? ", …" : "");
    reasons.set(name, { peeked, text, from });
    return reasons.get(name);
  }

  async function find() {
    const found = await fetchData("dead-letters");
    const why = await Promise.all(
      found.queues.map((queue) =>
        can("PeekQueue", queue.name) ? explainAll(queue).catch((error) => ({ text: error.message })) : {},
      ),
    );
    return { ...found, why };
  }

  function drawRow(queue, { from, text }) {
    const { name, origin } = queue,
      total = countRedrivable(queue);
    return h(
      "tr",
      h("td.name", h("a", { href: pathOf(name), title: name }, name)),
      h("td.wide", origin || from || "–"),
      h("td.n", count(total)),
      h("td", text),
      h("td.n.wide", age(queue.oldest_s)),
      h("td.do", can("RedriveQueue", name) && button("Redrive", () => redriveDialog({ queue: name, origin, total }))),
    );
  }

  return watch(
    find,
    ({ queues, why }) => {
      setText(none, queues.length ? "" : "There are no dead letters.");
      rows.replaceChildren(...queues.map((queue, i) => drawRow(queue, why[i])));
    },
    { still: rows },
  );
}
