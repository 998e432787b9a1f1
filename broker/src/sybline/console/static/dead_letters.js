// The dead letters page: dead letters by source queue and reason.
import { pathOf } from "./address.js";
import { call, can, fetchData } from "./api.js";
import { age, button, count, h, setText, table } from "./dom.js";
import { watch } from "./live.js";
import { explain, redriveDialog } from "./redrive.js";

const COLUMNS = { "Source queue": "name", Messages: "n", Reason: "", Oldest: "n wide", "": "" };
const PEEKED_MAX = 1000; // Messages to peek per queue, to count the reasons.

export function deadLettersPage(main) {
  const rows = h("tbody"),
    none = h("p.none");
  const reasons = new Map(); // By queue. Fetched again when the number of messages to peek changes.
  main.append(
    h("header.head", h("h1", "Dead letters")),
    h("div.card.table", table(COLUMNS, rows), none),
  );

  /** Say why messages are in a dead-letter queue. */
  async function explainAll({ name, ready }) {
    const peeked = Math.min(ready, PEEKED_MAX),
      known = reasons.get(name);
    if (known?.peeked === peeked) return known.text;
    const { messages } = await call("Queues/PeekMessages", { name, page_size: PEEKED_MAX, body_bytes_max: 1 });
    const found = Map.groupBy(messages, (message) => message.dead_letter?.reason ?? "");
    const text = [...found]
      .map(([reason, some]) => `${count(some.length)}${some.length === PEEKED_MAX ? "+" : ""} ${explain(reason)}`)
      .join(", ");
    reasons.set(name, { peeked, text });
    return text;
  }

  async function find() {
    const found = await fetchData("dead-letters");
    const why = await Promise.all(
      found.queues.map((queue) => can("PeekQueue", queue.name) && explainAll(queue).catch((error) => error.message)),
    );
    return { ...found, why };
  }

  const drawRow = ({ name, origin, ready, oldest_s: oldest }, why) =>
    h(
      "tr",
      h("td.name", h("a", { href: pathOf(name), title: name }, origin || name)),
      h("td.n", count(ready)),
      h("td", why),
      h("td.n.wide", age(oldest)),
      h(
        "td.do",
        can("RedriveQueue", name) && button("Redrive", () => redriveDialog({ queue: name, origin, total: ready })),
      ),
    );

  return watch(
    find,
    ({ queues, why }) => {
      setText(none, queues.length ? "" : "There are no dead letters.");
      rows.replaceChildren(...queues.map((queue, i) => drawRow(queue, why[i])));
    },
    { still: rows },
  );
}
