// The actions on one group of a queue, and the table of the groups that are paused or have limits of their own.
import { call, can } from "./api.js";
import { ask, command } from "./dialog.js";
import { age, button, count, h, setText, table } from "./dom.js";
import { update } from "./live.js";
import { describeRate } from "./options.js";
import { inWords, t, titled } from "./words.js";

const SHOWN = 100;
const COLUMNS = { Group: "", Paused: "", "Rate limit": "n", "Max unacked": "n", Messages: "n wide", Actions: "" };
const LIMITS = [
  { name: "rate_limit", label: "Rate limit", hint: "deliveries per period, such as 5/s or 100/m" },
  { name: "rate_burst", label: "Rate burst", type: "number", min: 0, hint: "most deliveries at once" },
  { name: "max_unacked", label: "Max unacked", type: "number", min: 0, hint: "most messages that consumers hold" },
];
const NAME_FIELD = { name: "group", label: "Group", hint: "it needs no messages yet", required: true };
const NO_MESSAGES = "The group has no messages (scheduled ones not counted), so check its name.";

const worded = (field) => ({ ...field, label: inWords(field.label), hint: inWords(field.hint) });

async function change(name, group, options, done) {
  const { groups, warnings } = await call("Queues/ConfigureGroups", { name, groups: [{ group, options }] });
  const unknown = groups[0].messages === "0" && options.paused !== false ? [inWords(NO_MESSAGES)] : [];
  return [done, ...unknown, ...warnings.map((each) => `Warning: ${each}.`)].join(" ");
}

/** Open the dialog that pauses or resumes a group. Without `group`, it asks for one. */
function setPaused(name, group, paused) {
  const nameOf = (given) => group ?? given.group.trim();
  ask({
    title: `${paused ? "Pause" : "Resume"} ${group ? t`group ${group}` : t`a group`}`,
    text: paused ? t`Consumers get no further messages of this group. The others go on.` : "It takes its turns again.",
    fields: group ? [] : [worded(NAME_FIELD)],
    action: paused ? "Pause" : "Resume",
    shown: (given) => command(`queues ${paused ? "pause" : "resume"}`, name, [t`--group`, nameOf(given)]),
    run: (given) => change(name, nameOf(given), { paused }, `${nameOf(given)} is ${paused ? "paused" : "resumed"}.`),
  });
}

function setLimits(name, group, options = {}) {
  const nameOf = (given) => group ?? given.group.trim();
  const values = { ...options, rate_limit: describeRate(options) };
  const filled = (given) => LIMITS.map(({ name: key }) => [key, given[key].trim()]).filter(([, value]) => value);
  const flags = (given) => filled(given).map(([key, value]) => [inWords(`--${key.replace("_", "-")}`), value]);
  ask({
    title: `Limits of ${group ? t`group ${group}` : t`a group`}`,
    text: t`They replace the queue's limits per group. An empty field stays as it is, and 0 removes the group's own limit.`,
    fields: [...(group ? [] : [NAME_FIELD]), ...LIMITS].map((each) => ({ ...worded(each), value: values[each.name] })),
    action: "Change",
    shown: (given) => command("queues update", name, [t`--group`, nameOf(given)], ...flags(given)),
    run: async (given) =>
      filled(given).length
        ? change(name, nameOf(given), Object.fromEntries(filled(given)), "The limits were updated.")
        : "Nothing was changed.",
  });
}

/**
 * Return the section, `load(queue)` and `draw(loaded)`, and `actionsOf(group)` for any list of groups on the page.
 * `queue` is as GetQueue returns it.
 */
export function groupOverrides(name) {
  const rows = h("tbody"),
    note = h("p"),
    list = table(titled(COLUMNS), rows);
  const mayChange = () => can("CreateQueue", name);
  const adding = h(
    "div.actions",
    button(t`Pause a group`, () => setPaused(name, undefined, true)),
    button(t`Limit a group`, () => setLimits(name)),
  );
  const section = h(
    "section.card.table.dense.overrides",
    { hidden: true, "aria-label": t`Overrides for groups` },
    h("header.head", h("div", h("h2", t`Overrides for groups`), note), adding),
    list,
  );
  let known = new Map(),
    isWhole = true;

  function actionsOf(group) {
    if (!mayChange()) return null;
    const isPaused = Boolean(known.get(group)?.options.paused),
      mayBePaused = isPaused || !(isWhole || known.has(group));
    return h(
      "div.actions",
      !isPaused && button("Pause", () => setPaused(name, group, true)),
      mayBePaused && button("Resume", () => setPaused(name, group, false)),
      button("Limits", () => setLimits(name, group, known.get(group)?.options)),
    );
  }

  const drawRow = ({ group, options: own, paused_ms: pausedMs, messages }) =>
    h(
      "tr",
      { "data-key": group },
      h("td.text", group),
      h("td", own.paused ? `for ${age(Number(pausedMs) / 1000)}` : "no"),
      h("td.n", [describeRate(own), own.rate_burst && `burst ${own.rate_burst}`].filter(Boolean).join(", ") || "–"),
      h("td.n", own.max_unacked ? count(own.max_unacked) : "–"),
      h("td.n.wide", messages ? count(messages) : "–"), // It is a text, and absent without the permission to peek.
      h("td", actionsOf(group)),
    );

  async function load({ flow }) {
    if (!flow?.group_exceptions) return { groups: [], total: 0 };
    return call("Queues/ListGroupExceptions", { name, page_size: SHOWN });
  }

  function draw({ groups, total }, { options, effective_options: effective = options }) {
    known = new Map(groups.map((each) => [each.group, each]));
    isWhole = total <= groups.length;
    adding.hidden = !mayChange();
    list.hidden = !total;
    section.hidden = !(total || (mayChange() && (effective?.group_max_unacked || effective?.group_rate_limit)));
    const cut = `The first ${groups.length} of ${count(total)}. \`sybline queues overrides\` lists all.`;
    setText(note, total ? (isWhole ? "" : cut) : t`No group is paused or has limits of its own.`);
    update(rows, groups.map(drawRow));
  }
  return { section, load, draw, actionsOf };
}
