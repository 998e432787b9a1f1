// The redrive dialog. It moves dead letters in batches and shows the progress.
import { namedVhost } from "./address.js";
import { call } from "./api.js";
import { ask, clusterCommand } from "./dialog.js";
import { count, messages } from "./dom.js";
import { filterFlags, REASONS, scan, withTotal } from "./scan.js";
import { speaksOfJobs, t } from "./words.js";

const STEP = 1000;
const JOB_FILTER = ["job", "job_id", "group", "error", "since_ms", "until_ms"]; // That of `sybline jobs`.

/** Return how many messages a redrive can move at most. Behind an exchange, a queue may have other messages too. */
export const countRedrivable = ({ origin, ready, dead_letters: letters }) =>
  origin === null ? Math.min(ready, letters) : ready;

function describeTarget(origin) {
  if (origin === null) return ["to their source queues", "default: the queue that each came from"];
  if (origin) return [`to ${origin}`, `default: the source queue, ${origin}`];
  return ["to another queue", "required, because the source queue was deleted"];
}

/** Move the oldest dead letters. `add(moved)` returns whether to go on. Return what to say about the others. */
async function moveOldest({ count: wanted, ...request }, add, vhost) {
  for (let left = wanted; left > 0; ) {
    const { moved } = await call("Queues/RedriveMessages", { ...request, count: Math.min(STEP, left) }, vhost);
    if (moved === "0") return "; the others did not fit into the target queue, or were consumed";
    left -= Number(moved);
    if (!add(Number(moved))) break;
  }
  return "";
}

/** The same for those that match the request's filter. */
async function moveMatching(request, add, vhost) {
  let kept = 0;
  function take(response) {
    kept += Number(response.kept);
    request.count -= Number(response.moved);
    return add(Number(response.moved)) && request.count > 0;
  }
  await scan("RedriveMatching", request, take, vhost);
  if (kept) return `; ${count(kept)} more match, but their target queue is full or missing`;
  return request.count > 0 ? "; no other matches" : "";
}

/**
 * Open the dialog for a queue with dead letters. `done` is called after messages moved.
 * origin: the queue that they came from; "" if it is deleted, and null if they came through an exchange.
 * filter, search, cursor: If `total` counts matches, their filter, its text, and the first cursor of that count.
 * describeRest(say): Returns a sentence on the matches that are left afterwards.
 */
export function redriveDialog({ queue, origin, total, done, filter, search, cursor, describeRest, vhost = namedVhost() }) {
  const [where, hint] = describeTarget(origin);
  const filterOf = (reason) => filter ?? (reason ? { reason } : null);
  const isForJobs = speaksOfJobs() && Boolean(origin),
    place = isForJobs ? origin : queue;
  const what = filter ? `Matching in ${place}: ${messages(total)}` : t`${place} has ${messages(total)} to redrive`;

  function describeCommand({ count: wanted, target, reason }) {
    const given = filterOf(reason) ?? {},
      most = Number(wanted) === total ? "" : wanted,
      flags = [...filterFlags(given), ["--vhost", vhost]];
    if (isForJobs && !most && !target && Object.keys(given).every((key) => JOB_FILTER.includes(key)))
      return clusterCommand("jobs retry", origin, ["--all", !filter], ...flags);
    return clusterCommand("queues redrive", queue, ["--count", most], ["--to", target], ...flags);
  }
  ask({
    title: isForJobs ? `Retry failed jobs of ${origin}` : t`Redrive dead letters ${where}`,
    text: t`${what}. They are appended to the target queue as new messages.`,
    search,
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
      ...(filter ? [] : [{ name: "reason", label: "Reason", options: [["", "all"], ...Object.entries(REASONS)] }]),
      {
        name: "target",
        label: "Target queue",
        value: "",
        required: origin === "",
        hint,
      },
    ],
    action: t`Redrive`,
    shown: describeCommand,
    async run({ count: wanted, target, reason }, say) {
      let moved = 0;
      function add(more) {
        moved += more;
        return say(t`${count(moved)} of ${count(Number(wanted))} moved …`);
      }
      const request = { name: queue, count: Number(wanted), target };
      const steps = filterOf(reason)
        ? moveMatching({ ...request, filter: filterOf(reason), cursor }, add, vhost)
        : moveOldest(request, add, vhost);
      const others = await withTotal(steps, () => moved, "moved");
      const rest = describeRest && !others ? await withTotal(describeRest(say), () => moved, "moved") : "";
      return t`${messages(moved)} moved${others}.${rest}`;
    },
    done,
  });
}
