// The selector of the virtual host, and the page of all virtual hosts with their usage and limits.
import { go, link, namedPage, namedVhost, pathIn } from "./address.js";
import { call, can, canShowAll, fetchData, isCurrentVhost, knownVhosts, showsAll, vhostName } from "./api.js";
import { ask, clusterCommand, NEW_NAME } from "./dialog.js";
import { button, bytes, count, h, rate, table } from "./dom.js";
import { update, watch } from "./live.js";

const LIMITS = [
  // field of VhostLimits, field of Vhost, label, format
  ["max_connections", "connections", "Connections", count],
  ["max_queues", "queues", "Queues", count],
  ["max_bytes", "bytes", "Bytes", bytes],
  ["max_share", "share", "Share in percent", (percent) => `${percent}%`],
];
const COLUMNS = { "Virtual host": "", Description: "wide", Connections: "n", Queues: "n", Size: "n", Share: "n wide", "": "" };
const SUMMARY = { "Virtual host": "", Trouble: "", Queues: "n wide", Ready: "n", "In / s": "n wide", "Out / s": "n wide" };
const SUMMARY_ROWS = 10;
const ALMOST_FULL = 0.9; // as in troubles.py

/** Return the selector, unless there is nothing to choose. It keeps the page, but not its queue or exchange. */
export function vhostSelector() {
  const vhosts = knownVhosts(),
    current = showsAll() ? "all" : vhosts.findIndex(isCurrentVhost);
  if (vhosts.length === 0 || (vhosts.length === 1 && vhosts[0].is_default && current === 0)) return null;
  return h(
    "label.vhost",
    h("span", "Virtual host"),
    h(
      "select",
      { onchange: (event) => go(pathIn(vhosts[event.target.value], namedPage())) },
      canShowAll() && h("option", { value: "all", selected: showsAll() }, "All"),
      current < 0 && h("option", { selected: true, disabled: true }, namedVhost()),
      vhosts.map(({ name }, i) => h("option", { value: i, selected: i === current }, name)),
    ),
  );
}

/** Return a note on where the forms of a page act while it shows all virtual hosts. */
export const defaultVhostNote = (what) =>
  h("p.soft", { hidden: !showsAll() }, `${what} the virtual host ${vhostName()}, unless you select another one.`);

const describeProblems = ({ limits, troubles }) =>
  [...limits, ...Object.entries(troubles).map(([kind, queues]) => `${kind}: ${count(queues)}`)].join(" · ");

const drawSummary = (vhost) =>
  h(
    "tr",
    { "data-key": vhost.name },
    h("td.text", h("a", { href: pathIn(vhost, "queues") }, vhost.name)),
    h("td.text", describeProblems(vhost) ? h("span.warn", describeProblems(vhost)) : "none"),
    h("td.n.wide", count(vhost.queues)),
    h("td.n", count(vhost.ready - vhost.blocked)),
    h("td.n.wide", rate(vhost.in)),
    h("td.n.wide", rate(vhost.out)),
  );

/** Return the overview's section on virtual hosts, and `draw(vhosts)`. Those with problems are first. */
export function vhostSummary() {
  const rows = h("tbody"),
    rest = h("p.none"),
    section = h("section.card.table.dense.summary", { "aria-label": "Virtual hosts" }, table(SUMMARY, rows), rest);
  const urgency = ({ limits, troubles }) => (limits.length || troubles.full || troubles.rejecting ? 2 : 0);
  const rank = (vhost) => urgency(vhost) + Boolean(describeProblems(vhost));
  section.hidden = true;
  function draw(vhosts) {
    section.hidden = vhosts.length < 2 && !vhosts[0]?.limits.length;
    const sorted = vhosts.toSorted((a, b) => rank(b) - rank(a) || b.ready - a.ready),
      others = vhosts.length - SUMMARY_ROWS;
    update(rows, sorted.slice(0, SUMMARY_ROWS).map(drawSummary));
    update(rest, others > 0 && h("a", { href: link("vhosts") }, `and ${count(others)} more`));
  }
  return { section, draw };
}

/** Open the dialog for a new virtual host, or for the settings of one that exists. */
function edit(vhost) {
  const nameOf = (given) => vhost?.name ?? given.name;
  const limitsOf = (given) => LIMITS.map(([limit]) => [limit, given[limit]]).filter(([, value]) => value !== "");
  ask({
    title: vhost ? `Virtual host ${vhost.name}` : "New virtual host",
    text: "An empty limit means none.",
    fields: [
      ...(vhost ? [] : [NEW_NAME]),
      { name: "description", label: "Description", value: vhost?.description },
      ...LIMITS.map(([name, , label]) => ({
        name,
        label: `Max ${label.toLowerCase()}`,
        type: "number",
        min: 0,
        value: vhost?.limits?.[name],
      })),
    ],
    action: "Save",
    shown: (given) =>
      clusterCommand(
        `vhosts ${vhost ? "update" : "create"}`,
        nameOf(given) || "NAME",
        ...["description", ...LIMITS.map(([limit]) => limit)].map((name) => {
          const flag = name.replace("_", "-");
          return given[name] ? [`--${flag}`, given[name]] : [`--no-${flag}`, Boolean(vhost)];
        }),
      ),
    async run(given) {
      const name = nameOf(given);
      // PutVhost replaces all settings, also those that this form lacks.
      const existing = (await call("Vhosts/ListVhosts")).vhosts.find((each) => each.name === name);
      if (existing && !vhost) throw new Error(`The virtual host ${name} exists already.`);
      await call("Vhosts/PutVhost", {
        name,
        description: given.description,
        tags: existing?.tags ?? [],
        default_queue_type: existing?.default_queue_type ?? "",
        limits: Object.fromEntries(limitsOf(given)),
      });
      return `The virtual host ${name} is saved.`;
    },
    done: () => dispatchEvent(new Event("outdated")),
  });
}

function remove(vhost) {
  const { name } = vhost;
  ask({
    title: `Delete virtual host ${name}`,
    text:
      `Its queues (${count(vhost.queues)}) and all their messages will be lost, ` +
      `and its connections (${count(vhost.connections)}) are closed.`,
    typed: name,
    action: "Delete",
    danger: true,
    shown: () => clusterCommand("vhosts delete", name),
    async run() {
      await call("Vhosts/DeleteVhost", { name });
      return `The virtual host ${name} is deleted.`;
    },
    done: () => (isCurrentVhost(vhost) ? go("vhosts") : dispatchEvent(new Event("outdated"))),
  });
}

function drawUsage(vhost, [limit, usage, , format]) {
  const used = Number(vhost[usage] ?? 0),
    most = Number(vhost.limits?.[limit] ?? Infinity);
  return h(
    limit === "max_share" ? "td.n.wide" : "td.n",
    h(used >= most * ALMOST_FULL ? "span.warn" : "span", format(used)),
    h("small", most === Infinity ? "no limit" : `of ${format(most)}`),
  );
}

const drawRow = (vhost) =>
  h(
    "tr",
    { "data-key": vhost.name },
    h(
      "td.text",
      h("a", { href: pathIn(vhost, "queues") }, vhost.name),
      vhost.is_default && h("small", " default"),
      vhost.problems && h("div.warn", vhost.problems),
    ),
    h("td.wide.text", [vhost.description, ...vhost.tags].filter(Boolean).join(" · ") || "–"),
    LIMITS.map((limit) => drawUsage(vhost, limit)),
    h(
      "td.do",
      can("ManageCluster") && [
        button("Edit", () => edit(vhost)),
        !vhost.is_default && button("Delete", () => remove(vhost), "danger"),
      ],
    ),
  );

async function listWithProblems() {
  const [{ vhosts }, traffic] = await Promise.all([call("Vhosts/ListVhosts"), fetchData("traffic", { all: true })]);
  const problems = new Map(traffic.vhosts.map((each) => [each.name, describeProblems(each)]));
  return { vhosts: vhosts.map((each) => ({ ...each, problems: problems.get(each.name) })), total: traffic.total };
}

export function vhostsPage(main) {
  const rows = h("tbody");
  main.append(
    h(
      "header.head",
      h("h1", "Virtual hosts"),
      can("ManageCluster") && button("New virtual host", () => edit(), "primary"),
    ),
    h("section.card.table.dense", table(COLUMNS, rows)),
  );
  return watch(listWithProblems, ({ vhosts }) => update(rows, vhosts.map(drawRow)));
}
