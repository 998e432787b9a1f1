// What can be done to a queue, each with its dialog.
import { go } from "./address.js";
import { call } from "./api.js";
import { ask, command, compare, listed } from "./dialog.js";
import { age, messages } from "./dom.js";
import { moveBack } from "./redrive.js";

/** Return the fields for the limits of a queue. `deliveries`: "" or undefined if there is no such limit. */
const limitFields = ({ messages: most, bytes, deliveries }) => [
  { name: "messages", label: "The most messages it holds", type: "number", min: 1, value: most, required: true },
  { name: "bytes", label: "The most bytes of all bodies", type: "number", min: 0, value: bytes, hint: "0: no limit" },
  {
    name: "deliveries",
    label: "Failed attempts until a message is set aside",
    type: "number",
    min: 1,
    value: deliveries,
    hint: "empty: it comes back as often as it fails",
  },
];

/** Return the same limits for a command. */
const limitFlags = ({ messages: most, bytes, deliveries }) => [
  ["--messages", most],
  ["--bytes", bytes || "0"],
  ["--deliveries", deliveries || "0"],
];

/** Return the limits that a dialog asked for, as calls take them. */
const limitsOf = ({ messages: most, bytes, deliveries }) => ({
  messages: most,
  bytes: bytes || "0",
  ...(deliveries && { deliveries: Number(deliveries) }),
});

/** Open the dialog for a new queue, with the limits that the cluster's settings give to queues. */
export async function createQueue() {
  const { settings } = await call("Admin/ListSettings").catch(() => ({ settings: [] })); // then the user fills them in
  const usual = Object.fromEntries(settings.map(({ name, value }) => [name.replace("queues.", ""), value]));
  ask({
    title: "New queue",
    fields: [
      { name: "name", label: "Name", required: true },
      ...limitFields({ ...usual, deliveries: usual.deliveries === "0" ? "" : usual.deliveries }),
      {
        name: "dead_letters",
        label: "Keep messages that failed as dead letters",
        type: "checkbox",
        value: true,
        hint: "otherwise they are deleted",
      },
    ],
    action: "Create",
    shown: (given) =>
      command("queues create", given.name || "NAME", ...limitFlags(given), ["--dead-letters", given.dead_letters]),
    async run(given) {
      const { name, dead_letters } = given;
      await call("Queues/CreateQueue", { name, limits: limitsOf(given), dead_letters });
      return `${name} is there. Programs publish to the routing key ${name}.`;
    },
  });
}

/** The dialogs of a queue. `state()`: its newest state; `done`: called when its messages changed. */
export function actionsOf(name, state, done) {
  const held = () => {
    const { counts } = state();
    return Number(counts.ready) + Number(counts.leased) + Number(counts.waiting) + Number(counts.delayed);
  };
  const lost = (number) => {
    const oldestMs = Number(state().counts.oldest_ms);
    return `${messages(number)} will be lost${oldestMs ? `, the oldest ${age(oldestMs / 1000)} old` : ""}.`;
  };
  return {
    publish: () =>
      ask({
        title: `Publish to ${name}`,
        text: "All queues with the same routing key get it.",
        fields: [
          { name: "key", label: "Routing key", value: state().routing_keys[0] ?? name, required: true },
          { name: "body", label: "Body", type: "textarea", required: true },
        ],
        action: "Publish",
        shown: ({ key, body }) => command("publish", key, body || "BODY"),
        async run({ key, body }) {
          const data = btoa(Array.from(new TextEncoder().encode(body), (byte) => String.fromCharCode(byte)).join(""));
          await call("Messages/SubmitMessage", { routingKey: key, data });
          return "Stored on a majority of members.";
        },
        done,
      }),
    limits: () =>
      ask({
        title: `Limits of ${name}`,
        text: "Messages stay, also above a new limit.",
        fields: limitFields(state().limits),
        action: "Change",
        shown: (given) => command("queues set-limits", name, ...limitFlags(given)),
        async run(given) {
          await call("Queues/UpdateQueue", { name, limits: limitsOf(given) });
          return "The new limits hold.";
        },
      }),
    access: () =>
      ask({
        title: `Who may use ${name}`,
        text:
          "Roles say what a user may do at all. These lists restrict the queue to some users and roles. " +
          "An empty list restricts nobody; a list with only role:DENY admits nobody.",
        fields: [
          {
            name: "producers",
            label: "May publish",
            type: "list",
            value: state().access.producers,
            hint: "users, or role:NAME; one a line",
          },
          { name: "consumers", label: "May consume", type: "list", value: state().access.consumers },
        ],
        action: "Save",
        shown: (given) =>
          command(
            "queues allow",
            name,
            ["--anyone", true],
            ...listed(given.producers).map((one) => ["--publish", one]),
            ...listed(given.consumers).map((one) => ["--consume", one]),
          ),
        async run({ producers, consumers }) {
          await call("Queues/SetQueueAccess", {
            name,
            access: { producers: listed(producers), consumers: listed(consumers) },
          });
          return "The lists hold from now on.";
        },
      }),
    keys: () =>
      ask({
        title: `Routing keys of ${name}`,
        text: "The queue gets what is published to any of them.",
        fields: [
          {
            name: "keys",
            label: "Routing keys",
            type: "list",
            value: state().routing_keys,
            hint: "one a line",
            required: true,
          },
        ],
        action: "Save",
        shown({ keys }) {
          const { more, less } = compare(state().routing_keys, keys);
          return [
            ...more.map((key) => command("queues bind", name, key)),
            ...less.map((key) => command("queues unbind", name, key)),
          ].join(" && ");
        },
        async run({ keys }) {
          const { more, less } = compare(state().routing_keys, keys);
          // New ones first, because the last key of a queue stays.
          for (const key of more) await call("Queues/BindQueue", { name, routing_key: key });
          for (const key of less) await call("Queues/UnbindQueue", { name, routing_key: key });
          return "The routing keys are changed.";
        },
      }),
    purge: () =>
      ask({
        title: `Purge ${name}`,
        text: lost(held() - Number(state().counts.leased)),
        typed: name,
        fields: [{ name: "leased", label: "Also those that consumers work on", type: "checkbox" }],
        action: "Delete the messages",
        danger: true,
        shown: ({ leased }) => command("queues purge", name, ["--leased", leased]),
        async run({ leased }) {
          const { purged } = await call("Queues/PurgeQueue", { name, leased, all: true });
          return `${messages(purged)} deleted.`;
        },
        done,
      }),
    remove: () =>
      ask({
        title: `Delete ${name}`,
        text: `${lost(held())} Programs that publish to it get an error.`,
        typed: name,
        action: "Delete the queue",
        danger: true,
        shown: () => command("queues delete", name),
        async run() {
          await call("Queues/DeleteQueue", { name });
          return `${name} is deleted.`;
        },
        done: () => go("queues"),
      }),
    back: () => moveBack({ queue: name, origin: state().origin, total: Number(state().counts.ready), done }),
  };
}
