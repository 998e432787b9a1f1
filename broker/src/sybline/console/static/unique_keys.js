// The dialog that cancels a job by its unique key, or frees that key.
import { call } from "./api.js";
import { ask, command } from "./dialog.js";
import { messages } from "./dom.js";

const CHANGES = {
  cancel: {
    label: "Cancel the waiting job",
    shown: (name, { key }) => command("queues cancel", name, key || "KEY"),
    async run(name, { key }) {
      const { cancelled } = await call("Queues/CancelByKey", { name, unique_key: key });
      if (cancelled === "0") throw new Error("No waiting message has this key. Its job may have started.");
      return `${messages(cancelled)} cancelled.`;
    },
  },
  free: {
    label: "Free the key, and keep the job",
    shown: (name, { key }) => command("queues free-key", name, key || "KEY"),
    async run(name, { key }) {
      const response = await call("Queues/FreeKey", { name, unique_key: key });
      return response.was_taken ? "The key is free now." : "The key was not taken.";
    },
  },
};

/** Open the dialog. */
export const changeByKey = ({ name, done }) =>
  ask({
    title: `Change a job of ${name}`,
    text: "A job that is running goes on. To change when a job is due, open its row and choose Reschedule.",
    fields: [
      { name: "key", label: "Unique key", required: true, hint: "the header x-deduplication-header" },
      { name: "change", label: "Change", options: Object.entries(CHANGES).map(([value, { label }]) => [value, label]) },
    ],
    action: "Apply",
    danger: true,
    shown: (given) => CHANGES[given.change].shown(name, given),
    run: (given) => CHANGES[given.change].run(name, given),
    done,
  });
