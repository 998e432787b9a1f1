// The table of a stream's named readers, with their lag, their rates and their actions.
import { call, can } from "./api.js";
import { ask, command } from "./dialog.js";
import { button, count, h, rate, setText, table } from "./dom.js";
import { update } from "./live.js";

export const PLACES = "first, last, next, an offset, an age such as 1h, or a time such as 2030-01-31T08:00:00Z";
const COLUMNS = {
  Reader: "",
  Offset: "n wide",
  Lag: "n",
  "Out / s": "n",
  Missed: "n wide",
  "Retention used": "n wide",
  Actions: "",
};

/** Return how many messages per second these consumers of a stream receive together. */
export const sumRates = (consumers) => consumers.reduce((sum, each) => sum + (each.rate ?? 0), 0);

const reset = (name, reader) =>
  ask({
    title: `Reset reader ${reader}`,
    text: "Its running instance is fenced, and continues at the new offset when it reconnects.",
    fields: [{ name: "start", label: "Continue at", hint: PLACES, required: true }],
    action: "Reset",
    shown: ({ start }) => command("readers reset", name, reader, ["--to", start || "PLACE"]),
    async run({ start }) {
      const { offset } = await call("Queues/ResetReader", { name, reader, start: start.trim() });
      return `${reader} continues at offset ${offset}.`;
    },
  });

const remove = (name, reader) =>
  ask({
    title: `Delete reader ${reader}`,
    text: "Its stored offset will be lost, and its running instance is fenced.",
    action: "Delete",
    danger: true,
    shown: () => command("readers delete", name, reader),
    async run() {
      await call("Queues/DeleteReader", { name, reader });
      return `${reader} was deleted.`;
    },
  });

/** Return the section, and `draw(readers, consumers)`, which takes the results of ListReaders and GetQueue. */
export function readerTable(name) {
  const rows = h("tbody"),
    note = h("p"),
    list = table(COLUMNS, rows, "table.readers");
  const drawRow = ({ name: reader, offset, lag, missed, retention_percent: used }, running) =>
    h(
      "tr",
      { "data-key": reader },
      h("td", reader),
      h("td.n.wide", offset),
      h("td.n", count(lag)),
      h("td.n", rate(running ? sumRates(running) : null)),
      h("td.n.wide", count(missed)),
      h("td.n.wide", `${used}%`),
      h(
        "td",
        can("PurgeQueue", name) &&
          h(
            "div.actions",
            button("Reset", () => reset(name, reader)),
            button("Delete", () => remove(name, reader), "danger"),
          ),
      ),
    );
  return {
    section: h("section.card.table", h("header.head", h("div", h("h2", "Named readers"), note)), list),
    draw(readers, consumers) {
      setText(note, readers.length ? "" : "No reader has stored an offset.");
      list.hidden = !readers.length;
      const running = Map.groupBy(consumers, (each) => each.reader);
      update(rows, readers.map((each) => drawRow(each, running.get(each.name))));
    },
  };
}
