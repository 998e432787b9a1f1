// Where the effective options of a queue come from. It is shown only for a queue with a policy or job defaults.
import { link } from "./address.js";
import { h, table } from "./dom.js";
import { update } from "./live.js";
import { describeOptions } from "./options.js";

const COLUMNS = { Option: "", Effective: "", From: "", "Own value": "" };

/** Return a queue's own options, with the consumer timeout of its arguments, from which no option is derived. */
function ownOptions({ options, definition }) {
  const argument = JSON.parse(definition?.arguments || "{}")["x-consumer-timeout"];
  return { ...options, consumer_timeout_ms: Number(options.consumer_timeout_ms) || argument };
}

/** Return the section; call draw(queue). */
export function sourceTable() {
  const rows = h("tbody"),
    matching = h("p");
  const section = h(
    "section.card.table.dense.sources",
    { hidden: true, "aria-label": "Effective options" },
    h("header.head", h("h2", "Effective options"), matching),
    table(COLUMNS, rows),
  );

  function draw(queue) {
    const { policy, operator_policy: operator, effective_options: effective, option_sources: sources } = queue;
    section.hidden = !(policy || operator || queue.job_defaults || Object.values(sources ?? {}).includes("job defaults"));
    if (!effective) return;
    const names = { policy, "operator policy": operator },
      own = describeOptions(ownOptions(queue));
    const applied = Object.entries(names).flatMap(([kind, name]) => (name ? `${kind} ${name}` : []));
    update(matching, h("a", { href: link("policies") }, applied.join(", ")));
    const describeSource = (name) =>
      sources[name] === "job defaults" && name in (queue.job_defaults?.limits ?? {})
        ? "the application's code"
        : `${sources[name]} ${names[sources[name]] ?? ""}`.trim();
    const drawRow = ([name, label, text], i) =>
      (name in sources || name in effective) &&
      h(
        "tr",
        h("td", label),
        h("td.text", text),
        h("td.text", name in sources ? describeSource(name) : "the queue"),
        h("td.text", name in sources ? own[i][2] : "–"),
      );
    update(rows, describeOptions(effective).map(drawRow));
  }
  return { section, draw };
}
