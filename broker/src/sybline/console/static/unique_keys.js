// The dialog that cancels or replaces a job by its unique key, or frees that key.
import { call, encodeBody } from "./api.js";
import { ask, command } from "./dialog.js";
import { messages } from "./dom.js";

const CHANGES = {
  cancel: {
    label: "Cancel the waiting job",
    shown: (name, { key }) => command("queues cancel", name, key || "KEY"),
    async run(name, { key }) {
      const { cancelled } = await call("Queues/CancelByKey", { name, unique_key: key });
      if (cancelled === "0") throw new Error("No waiting message takes this key. Its job may have started.");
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
  replace: {
    label: "Replace the waiting job",
    shown: (_, { key, route, body, delay }) =>
      command("publish", route, body || "BODY", ["--unique-key", key || "KEY"], ["--replace", true], ["--delay", delay]),
    async run(_, { key, route, body, delay }) {
      if (!body) throw new Error("A replacement needs a body.");
      const message = { routing_key: route, body: encodeBody(body), delay_ms: Number(delay) * 1000 };
      const response = await call("Messaging/PublishMessage", { ...message, unique_key: key, replace: true });
      if (response.skipped_queues.length) throw new Error(`No room in ${response.skipped_queues.join(", ")}.`);
      return "The new message is stored.";
    },
  },
};

/** Open the dialog. `route` is a routing key of the queue. */
export const changeByKey = ({ name, route, done }) =>
  ask({
    title: `Change a job of ${name}`,
    text: "A job that is running goes on. A replacement has only the body, the delay and the key that you give here.",
    fields: [
      { name: "key", label: "Unique key", required: true, hint: "the header x-deduplication-header" },
      { name: "change", label: "Change", options: Object.entries(CHANGES).map(([value, { label }]) => [value, label]) },
      { name: "body", label: "Body of the replacement", type: "textarea" },
      { name: "delay", label: "Its delay in seconds", type: "number", min: 0 },
      { name: "route", label: "Its routing key", value: route, hint: "it replaces in every queue with this key" },
    ],
    action: "Apply",
    danger: true,
    shown: (given) => CHANGES[given.change].shown(name, given),
    run(given) {
      if (given.change !== "replace" && (given.body || given.delay)) throw new Error("Only a replacement has a body or a delay.");
      return CHANGES[given.change].run(name, given);
    },
    done,
  });
