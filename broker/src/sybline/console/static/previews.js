// What a change of options or policies would do to the messages that queues have.
import { call } from "./api.js";
import { messages } from "./dom.js";

const sentences = (items) => items.map(({ text }) => `${text[0].toUpperCase()}${text.slice(1)}.`).join(" ");
const LOSSES_SHOWN = 5;

/** Return `{note, loss}` for the `preview` of a dialog. `change` is the message TopologyChange. */
export async function previewChange(change, vhost) {
  // The change itself reports any error.
  const found = await call("Vhosts/ApplyChanges", { changes: [change], dry_run: true }, vhost).catch(() => null);
  if (!found) return {};
  const total = found.losses.length > LOSSES_SHOWN ? ` In all queues: ${messages(Number(found.lost_messages))}.` : "";
  return { note: sentences(found.policies), loss: sentences(found.losses.slice(0, LOSSES_SHOWN)) + total };
}
