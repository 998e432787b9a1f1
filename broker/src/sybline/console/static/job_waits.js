// Why the jobs of a queue wait, each reason with its remedy.
import { call, mayTry } from "./api.js";
import { ask, clusterCommand } from "./dialog.js";
import { button, count, h } from "./dom.js";

const LIMITS = {
  max_running: {
    option: "max_unacked",
    flag: "max-running",
    field: { label: "Jobs that may run at a time", type: "number", min: 1 },
  },
  rate_limit: {
    option: "rate_limit",
    flag: "rate-limit",
    field: { label: "Jobs that may start", hint: "such as 50/s or 1000/m" },
  },
};
const ADVICE = {
  no_worker: "Start a worker for it.",
  busy: "Add workers.",
  single_worker: "Raise its concurrency.",
  suspects: "Another worker speeds that up.",
};

/** Set options of a queue or of one of its tenants, and return the warnings as sentences. */
async function change({ name, vhost }, tenant, options) {
  const { queue, warnings } = await (tenant
    ? call("Queues/ConfigureGroups", { name, groups: [{ group: tenant, options }] }, vhost)
    : call("Queues/ConfigureQueue", { name, options }, vhost));
  const source = "paused" in options && queue?.option_sources.paused;
  if (source) throw new Error(`${name} is still paused by its ${source}. Remove the key paused there.`);
  return warnings.map((each) => ` Warning: ${each}.`).join("");
}

const commandFor = (what, { name, vhost }, tenant, ...flags) =>
  clusterCommand(`queues ${what}`, name, ["--tenant", tenant], ...flags, ["--vhost", vhost]);

const resume = (queue, { tenant, text }) =>
  ask({
    title: `Resume ${tenant ? `tenant ${tenant}` : queue.name}`,
    text,
    action: "Resume",
    shown: () => commandFor("resume", queue, tenant),
    run: async () => `${tenant || queue.name} is resumed.${await change(queue, tenant, { paused: false })}`,
  });

function raiseLimit(queue, { kind, text, tenant }) {
  const { option, flag, field } = LIMITS[kind];
  ask({
    title: `Limit of ${tenant ? `tenant ${tenant} in ` : ""}${queue.name}`,
    text,
    fields: [{ name: "limit", required: true, ...field }],
    action: "Change",
    shown: ({ limit }) => commandFor("update", queue, tenant, [`--${flag}`, limit || "N"]),
    async run({ limit }) {
      // A 0 would only remove this limit, and a stricter one may then apply.
      if (Number.parseFloat(limit) === 0) throw new Error("The limit must be above 0. To lift it, enter a high value.");
      return `The limit was changed.${await change(queue, tenant, { [option]: limit.trim() })}`;
    },
  });
}

function drawRemedy(queue, wait) {
  if (wait.policy) return h("span.advice", `Change the ${wait.policy}.`);
  if (wait.kind in ADVICE) return h("span.advice", ADVICE[wait.kind]);
  if (!mayTry("CreateQueue", queue)) return null;
  if (wait.kind in LIMITS) return button("Raise the limit", () => raiseLimit(queue, wait));
  return wait.kind === "paused" && button("Resume", () => resume(queue, wait));
}

/** Return the items of a `ul.waits` for a queue {name, vhost, waits, omitted_tenants}. The member gives the reasons. */
export function drawWaits({ waits, omitted_tenants: omitted, ...queue }) {
  const more = `Pauses or limits hold back ${count(omitted)} more ${omitted === 1 ? "tenant" : "tenants"}.`,
    advice = h("span.advice", "To see why, search the queue for tenant:NAME.");
  const drawWait = (wait) =>
    h("li", { "data-key": `${wait.kind} ${wait.tenant}` }, h("span", wait.text), drawRemedy(queue, wait));
  return [...waits.map(drawWait), omitted > 0 && h("li", h("span", more), advice)];
}
