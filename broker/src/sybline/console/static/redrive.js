// The redrive dialog. It moves dead letters in batches and shows the progress.
import { namedVhost } from "./address.js";
import { call } from "./api.js";
import { ask, clusterCommand } from "./dialog.js";
import { count, messages } from "./dom.js";

const STEP = 1000;

const REASONS = {
  delivery_limit: "reached max attempts",
  discarded: "rejected by a consumer",
  expired: "expired",
  overflow: "dropped from a full queue",
};

/** Say in words why a message is in a dead-letter queue. */
export const explain = (reason) => REASONS[reason] ?? (reason || "published here");

/** Return how many messages a redrive can move at most. Behind an exchange, a queue may have other messages too. */
export const countRedrivable = ({ origin, ready, dead_letters: letters }) =>
  origin === null ? Math.min(ready, letters) : ready;

function describeTarget(origin) {
  if (origin === null) return ["to their source queues", "default: the queue that each came from"];
  if (origin) return [`to ${origin}`, `default: the source queue, ${origin}`];
  return ["to another queue", "required, because the source queue was deleted"];
}

/**
 * Open the dialog for a queue with dead letters. `done` is called after messages moved.
 * origin: the queue that they came from; "" if it is deleted, and null if they came through an exchange.
 */
export function redriveDialog({ queue, origin, total, done, vhost = namedVhost() }) {
  const [where, hint] = describeTarget(origin);
  ask({
    title: `Redrive dead letters ${where}`,
    text: `${queue} has ${messages(total)} to redrive. They are appended to the target queue as new messages.`,
    fields: [
      {
        name: "count",
        label: "Count",
        type: "number",
        min: 1,
        value: total,
        hint: "oldest first",
        required: true,
      },
      {
        name: "reason",
        label: "Reason",
        options: [["", "all"], ...Object.entries(REASONS)],
      },
      {
        name: "target",
        label: "Target queue",
        value: "",
        required: origin === "",
        hint,
      },
    ],
    action: "Redrive",
    shown: ({ count: wanted, target, reason }) =>
      clusterCommand(
        "queues redrive",
        queue,
        ["--count", Number(wanted) === total ? "" : wanted],
        ["--to", target],
        ["--reason", reason],
        ["--vhost", vhost],
      ),
    async run({ count: wanted, target, reason }, say) {
      let moved = 0;
      while (moved < Number(wanted)) {
        const step = Math.min(STEP, Number(wanted) - moved);
        const request = { name: queue, count: String(step), target, reason };
        const response = await call("Queues/RedriveMessages", request, vhost);
        if (response.moved === "0") break;
        moved += Number(response.moved);
        if (!say(`${count(moved)} of ${count(Number(wanted))} moved …`)) break;
      }
      if (moved === Number(wanted)) return `${messages(moved)} moved.`;
      const why = `${reason ? "have another reason, " : ""}did not fit into the target queue, or were consumed`;
      return `${messages(moved)} moved; the others ${why}.`;
    },
    done,
  });
}
