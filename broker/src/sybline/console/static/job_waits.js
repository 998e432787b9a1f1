// Why the jobs of a queue wait, each reason with its remedy.
import { call, mayTry } from "./api.js";
import { ask, clusterCommand } from "./dialog.js";
import { button, h } from "./dom.js";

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
const ADVICE = { no_worker: "Start a worker for it.", busy: "Add workers.", suspects: "Another worker speeds that up." };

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

function raiseLimit(queue, { kind, text, tenant, is_per_tenant: isPerTenant }) {
  const { option, flag, field } = LIMITS[kind],
    isCommon = isPerTenant && !tenant;
  ask({
    title: `Limit of ${tenant ? `tenant ${tenant} in ` : isCommon ? "each tenant in " : ""}${queue.name}`,
    text,
    fields: [{ name: "limit", required: true, ...field }],
    action: "Change",
    shown: ({ limit }) => commandFor("update", queue, tenant, [`--${isCommon ? "tenant-" : ""}${flag}`, limit || "N"]),
    async run({ limit }) {
      const options = { [isCommon ? `group_${option}` : option]: limit.trim() };
      return `The limit was changed.${await change(queue, tenant, options)}`;
    },
  });
}

function drawRemedy(queue, wait) {
  if (wait.kind in ADVICE) return h("span.advice", ADVICE[wait.kind]);
  if (!mayTry("CreateQueue", queue)) return null;
  if (wait.kind in LIMITS) return button("Raise the limit", () => raiseLimit(queue, wait));
  return (wait.tenant || !wait.is_per_tenant) && button("Resume", () => resume(queue, wait));
}

/** Return the items of a `ul.waits` for a queue {name, vhost}. */
export const drawWaits = (queue, waits) => waits.map((wait) => h("li", h("span", wait.text), drawRemedy(queue, wait)));
