// RabbitMQ's permissions on the users page: the three expressions, topic permissions and tags.
import { call, knownVhosts, vhostName } from "./api.js";
import { ask, clusterCommand, listed } from "./dialog.js";
import { button, h } from "./dom.js";

const SIDES = ["configure", "write", "read"];
const TOPIC_SIDES = ["write", "read"];
const pick = (values, keys) => Object.fromEntries(keys.map((key) => [key, values[key]]));
const words = (values, sides) => sides.map((side) => values[side] || "^$"); // Commands take no empty argument.
const show = (values, sides) => sides.flatMap((side) => [`${side} `, h("code", values[side] || "^$"), " "]);

/** Name the virtual host of a user's entry, as the end of a title or a result, if there are several. */
export const inVhost = ({ vhost }) => (knownVhosts().length > 1 ? ` in the virtual host ${vhost || vhostName()}` : "");

/** Return the command `sybline users WHAT` for a user's entry in one virtual host. */
export const userCommand = (what, { name, vhost }, ...parts) =>
  clusterCommand(`users ${what}`, name, ...parts, ["--vhost", vhost]);

/** Return the lines that show a user's expressions, or those that one of its roles was translated from. */
export function showPermissions(user, roles, mayChange) {
  const translated = roles.filter((role) => role.expressions?.length && user.roles.includes(role.name));
  return [
    user.permissions && h("div", show(user.permissions, SIDES)),
    ...translated.map(({ expressions: [configure, write, read] }) =>
      h("div.soft", "translated from ", show({ configure, write, read }, SIDES)),
    ),
    ...(user.topic_permissions ?? []).map((topic) =>
      h(
        "div",
        `keys of ${topic.exchange}: `,
        show(topic, TOPIC_SIDES),
        mayChange && button("Edit", () => changeTopic(user, topic)),
      ),
    ),
  ].filter(Boolean);
}

/** Return the tags of a user as a text. */
export const showTags = (user) =>
  (user.tags ?? []).map((tag) => (user.inactive_tags?.includes(tag) ? `${tag} (inactive)` : tag)).join(", ");

export function changePermissions(user) {
  const username = user.name;
  const field = (name, label, hint) => ({ name, label, hint, value: user.permissions?.[name] });
  ask({
    title: `Permissions of ${username}${inVhost(user)}`,
    text: "Regular expressions for the names of queues and exchanges, as in RabbitMQ. An empty one allows nothing.",
    fields: [
      field("configure", "Configure", "declare and delete; .* matches every name"),
      field("write", "Write", "publish to an exchange, such as amq.default; bind a queue"),
      field("read", "Read", "consume from a queue; bind to an exchange"),
      ...(user.permissions ? [{ name: "clear", label: "Remove these permissions", type: "checkbox" }] : []),
    ],
    action: "Save",
    shown: (given) =>
      given.clear
        ? userCommand("clear-permissions", user)
        : userCommand("set-permissions", user, ...words(given, SIDES)),
    async run(given) {
      if (given.clear) await call("Accounts/ClearPermissions", { username }, user.vhost);
      else await call("Accounts/SetPermissions", { username, permissions: pick(given, SIDES) }, user.vhost);
      return `The permissions of ${username}${inVhost(user)} are ${given.clear ? "removed" : "saved"}.`;
    },
  });
}

/** Add topic permissions, or change those on one exchange. */
export function changeTopic(user, topic) {
  const username = user.name;
  const exchangeOf = (given) => topic?.exchange ?? given.exchange;
  ask({
    title: `Topic permissions of ${username}${topic ? ` on ${topic.exchange}` : ""}${inVhost(user)}`,
    text: "Regular expressions that restrict its routing keys on a topic exchange. They may use {username} and {vhost}.",
    fields: [
      ...(topic ? [] : [{ name: "exchange", label: "Exchange", required: true }]),
      { name: "write", label: "Write", value: topic?.write, hint: "the keys of its messages" },
      { name: "read", label: "Read", value: topic?.read, hint: "the keys of its bindings" },
      ...(topic ? [{ name: "clear", label: "Lift this restriction", type: "checkbox" }] : []),
    ],
    action: "Save",
    shown: (given) =>
      given.clear
        ? userCommand("clear-topic-permissions", user, topic.exchange)
        : userCommand("set-topic-permissions", user, exchangeOf(given) || "EXCHANGE", ...words(given, TOPIC_SIDES)),
    async run(given) {
      const exchange = exchangeOf(given),
        permissions = { exchange, ...pick(given, TOPIC_SIDES) };
      if (given.clear) await call("Accounts/ClearTopicPermissions", { username, exchange }, user.vhost);
      else await call("Accounts/SetTopicPermissions", { username, permissions }, user.vhost);
      return `${username} is ${given.clear ? "no longer " : ""}restricted on ${exchange}${inVhost(user)}.`;
    },
  });
}

export function changeTags(user) {
  const hint = "one per line: management, policymaker, monitoring, administrator, impersonator";
  ask({
    title: `Tags of ${user.name}`,
    text: user.inactive_tags?.length ? "Saving makes its inactive tags take effect." : "",
    fields: [{ name: "tags", label: "Tags", type: "list", value: user.tags, hint }],
    action: "Save",
    shown: ({ tags }) => clusterCommand("users set-tags", user.name, ...listed(tags)),
    async run({ tags }) {
      const { remark } = await call("Users/SetTags", { username: user.name, tags: listed(tags) });
      return `The tags of ${user.name} are saved${remark}.`;
    },
  });
}
