// The dead letters page: the queues that hold dead letters, with their source queues and reasons.
import { namedVhost, pathOf } from "./address.js";
import { call, can, fetchListing, loadVerdicts, vhostOf } from "./api.js";
import { age, button, count, h, setText, table } from "./dom.js";
import { watch } from "./live.js";
import { countRedrivable, explain, redriveDialog } from "./redrive.js";

const COLUMNS = { Queue: "name", From: "wide", Messages: "n", Reason: "", Oldest: "n wide", "": "" };
const PEEKED_MAX = 1000; // Messages to peek per queue, to count the reasons.
const SOURCES_SHOWN = 3;

/** The permissions in other virtual hosts are not known here, so there the members decide. */
const mayTry = (action, { name, vhost }) => vhost !== namedVhost() || can(action, name);

export function deadLettersPage(main) {
  const rows = h("tbody"),
    none = h("p.none");
  const reasons = new Map(); // By queue. Fetched again when the number of messages to peek changes.
  main.append(
    h("header.head", h("h1", "Dead letters")),
    h("div.card.table", table(COLUMNS, rows), none),
  );

  /** Return where the messages of a queue come from, and why. */
  async function explainAll({ name, ready, origin, vhost }) {
    const peeked = Math.min(ready, PEEKED_MAX),
      path = pathOf(name, vhost),
      known = reasons.get(path);
    if (known?.peeked === peeked) return known;
    const { messages } = await call("Queues/PeekMessages", { name, page_size: PEEKED_MAX, body_bytes_max: 1 }, vhost);
    const letters = messages.filter((message) => origin !== null || message.dead_letter);
    const found = Map.groupBy(letters, (message) => message.dead_letter?.reason ?? "");
    const text = [...found]
      .map(([reason, some]) => `${count(some.length)}${some.length === PEEKED_MAX ? "+" : ""} ${explain(reason)}`)
      .join(", ");
    const sources = [...new Set(letters.flatMap((message) => message.dead_letter?.queue ?? []))];
    const from = sources.slice(0, SOURCES_SHOWN).join(", ") + (sources.length > SOURCES_SHOWN ? ", …" : "");
    reasons.set(path, { peeked, text, from });
    return reasons.get(path);
  }

  async function find() {
    const found = await fetchListing("dead-letters");
    const here = found.queues.filter(({ vhost }) => vhost === namedVhost());
    await loadVerdicts(["PeekQueue", "RedriveQueue"].flatMap((action) => here.map(({ name }) => [action, name])));
    const why = await Promise.all(
      found.queues.map((queue) =>
        mayTry("PeekQueue", queue) ? explainAll(queue).catch((error) => ({ text: error.message })) : {},
      ),
    );
    return { ...found, why };
  }

  function drawRow(queue, { from, text }) {
    const { name, origin, vhost } = queue,
      total = countRedrivable(queue),
      redrive = () => redriveDialog({ queue: name, origin, total, vhost });
    return h(
      "tr",
      h("td.name", h("a", { href: pathOf(name, vhost), title: name }, name), h("small.in", vhostOf(queue))),
      h("td.wide", origin || from || "–"),
      h("td.n", count(total)),
      h("td", text),
      h("td.n.wide", age(queue.oldest_s)),
      h("td.do", mayTry("RedriveQueue", queue) && button("Redrive", redrive)),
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
