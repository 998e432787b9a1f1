// The dialogs that delete, redrive or run many messages. Each says first how many, and then stops at that number.
import { call, can } from "./api.js";
import { ask, command } from "./dialog.js";
import { count, messages } from "./dom.js";
import { redriveDialog } from "./redrive.js";
import { callWhenFree, Counts, filterFlags, scan, withTotal } from "./scan.js";
import { t } from "./words.js";

const HELD = ["ready", "leased", "waiting", "delayed", "scheduled", "retained"];
const REDRIVABLE = ["MESSAGE_STATE_READY", "MESSAGE_STATE_BLOCKED"];
const WAITING = ["MESSAGE_STATE_SCHEDULED", "MESSAGE_STATE_DELAYED"];

/** Return the complete counts, or null if `say(progress)` has returned false. */
async function countMatches(name, filter, by, say) {
  const counts = new Counts();
  function take(response) {
    counts.add(response);
    return say(`Counting: ${messages(counts.matched)} so far …`);
  }
  const isComplete = await scan("CountMessages", { name, filter, by: [by] }, take);
  const result = counts.matched ? `Matching: ${messages(counts.matched)}.` : t`No message matches.`;
  return isComplete && say(result) ? counts : null;
}

/** Return the number of messages in all states. */
export const countHeld = (counts) => HELD.reduce((sum, key) => sum + Number(counts[key] ?? 0), 0);

const describeOthers = (more) => (more > 0 ? ` ${count(more)} more match now, beyond those that you confirmed.` : "");

/** Delete up to `request.count` messages, and return how many. */
async function purge(request, progress) {
  let purged = 0;
  function take(response) {
    purged += Number(response.purged);
    request.count -= Number(response.purged);
    return progress(`${count(purged)} deleted …`) && request.count !== 0;
  }
  if (request.count !== 0) await withTotal(scan("PurgeMatching", request, take), () => purged, "deleted");
  return purged;
}

/**
 * Open the dialog of a purge.
 * seen: The {total, unacked} that `text` names. `recount(progress)` returns the same as of now, or null if stopped.
 * select(): Returns the fields of PurgeMatching that select the messages.
 */
function purgeDialog({ name, title, text, filter = {}, search, seen, recount, select, done }) {
  async function run({ leased }, progress) {
    const deletable = ({ total, unacked }) => total - (leased ? 0 : unacked);
    const request = { name, leased, count: deletable(seen), ...(await select()) };
    const purged = await purge(request, progress);
    const left = (await withTotal(recount(progress), () => purged, "deleted")) ?? { total: 0, unacked: 0 };
    const kept = !leased && left.unacked ? t` ${messages(left.unacked)} kept, because consumers have them.` : "",
      running = leased && purged ? " The jobs of unacked ones may still run." : "";
    return `${messages(purged)} deleted.${kept}${running}${describeOthers(deletable(left))}`;
  }
  ask({
    title,
    text,
    search,
    typed: name,
    fields: [{ name: "leased", label: t`Also delete unacked messages`, type: "checkbox" }],
    action: t`Delete the messages`,
    danger: true,
    shown: ({ leased }) => command("queues purge", name, ...filterFlags(filter), ["--unacked", leased]),
    run,
    done,
  });
}

/** Offer to delete the messages that the queue's `counts` show. `lost(number)` describes that loss. */
export function deleteAll({ name, counts, lost, done }) {
  const sizeOf = (each) => ({ total: countHeld(each), unacked: Number(each.leased) }),
    seen = sizeOf(counts);
  // No message of a queue is retained, so this only gets a cursor that spares later ones. The count holds without it.
  const marked = can("PeekQueue", name)
    ? callWhenFree("CountMessages", { name, filter: { states: ["retained"] } }).catch(() => null)
    : null;
  purgeDialog({
    name,
    title: `Purge ${name}`,
    text: lost(seen.total - seen.unacked) + (seen.unacked ? t` ${count(seen.unacked)} more are unacked.` : ""),
    seen,
    recount: async () => sizeOf((await call("Queues/GetQueue", { name })).queue.counts),
    select: async () => ({ all: true, cursor: (await marked)?.progress.first_cursor }),
    done,
  });
}

/** Count the matching messages, and offer to delete those. `done` is called after a change. */
export async function deleteMatching({ name, filter, search, say, done }) {
  async function recount(progress) {
    const counts = await countMatches(name, filter, "state", progress);
    if (!counts) return null;
    return { total: counts.matched, unacked: counts.of("state", "unacked"), cursor: counts.progress.first_cursor };
  }
  const seen = await recount(say);
  if (!seen?.total) return;
  const { total, unacked, cursor } = seen,
    held = unacked ? t`, of which ${count(unacked)} are unacked` : "";
  purgeDialog({
    name,
    title: t`Delete the matching messages of ${name}`,
    text: t`Matching: ${messages(total)}${held}. They will be lost. Messages that arrive from now on stay.`,
    filter,
    search,
    seen,
    recount,
    select: () => ({ filter, cursor, decode: true }),
    done,
  });
}

/** The same for a redrive. For `origin`, see `redriveDialog`. */
export async function redriveMatching({ name, filter, search, origin, say, done }) {
  const states = REDRIVABLE.filter((state) => filter.states?.includes(state) ?? true);
  if (!states.length) throw new Error("Only ready and blocked dead letters can be redriven.");
  const recount = (progress) => countMatches(name, { ...filter, states }, "reason", progress);
  const lettersOf = (counts) => (counts ? counts.matched - (origin === null ? counts.of("reason", "") : 0) : 0);
  const counts = await recount(say);
  if (!counts?.matched) return;
  const total = lettersOf(counts);
  if (!total) throw new Error("None of the matching messages is a dead letter.");
  const describeRest = async (progress) => describeOthers(lettersOf(await recount(progress)));
  const cursor = counts.progress.first_cursor;
  redriveDialog({ queue: name, origin, total, done, filter, search, cursor, describeRest });
}

/** Count the matching messages that wait for a delay or a backoff, and offer to end it. */
export async function runMatching({ name, filter: searched, search, say, done }) {
  const filter = { ...searched, states: WAITING.filter((state) => searched.states?.includes(state) ?? true) };
  if (!filter.states.length) throw new Error("Only scheduled and delayed messages can be run now.");
  const counts = await countMatches(name, filter, "state", say);
  if (!counts?.matched) return;
  const request = { name, filter, count: counts.matched, cursor: counts.progress.first_cursor },
    released = () => counts.matched - request.count;
  ask({
    title: t`Run the matching messages of ${name} now`,
    text: `Waiting for a delay or a retry: ${messages(counts.matched)}. Pauses and rate limits still apply.`,
    search,
    action: "Run now",
    shown: () => command("queues run-now", name, ...filterFlags(filter)),
    async run(_, progress) {
      function take(response) {
        request.count -= Number(response.released);
        return progress(t`${count(released())} made ready …`) && request.count > 0;
      }
      await withTotal(scan("RunMatching", request, take), released, "made ready");
      return t`${messages(released())} made ready.`;
    },
    done,
  });
}
