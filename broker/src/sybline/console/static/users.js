// The users page: users, roles and their permissions, and an access check.
import { link, namedVhost } from "./address.js";
import { call, can, isCurrentVhost, knownVhosts, listAll, listInVhosts, me, showsAll, vhostName, vhostOf } from "./api.js";
import { ask, clusterCommand, command, compare, listed, NEW_NAME } from "./dialog.js";
import { button, h, setText, table } from "./dom.js";
import { update, watch } from "./live.js";
import {
  changePermissions,
  changeTags,
  changeTopic,
  inVhost,
  showPermissions,
  showTags,
  userCommand,
} from "./permissions.js";
import { defaultVhostNote } from "./vhosts.js";

const QUESTIONS = [
  ["publish to", "SubmitMessage"],
  ["consume from", "GetMessages"],
  ["purge", "PurgeQueue"],
  ["peek at", "PeekQueue"],
  ["redrive", "RedriveQueue"],
];

const NEW_PASSWORD = { name: "password", label: "Password", type: "password", required: true };
const BUILT_IN = { ROOT: "everything", DENY: "nothing" }; // what these allow, whatever actions there are
const ROLES_NAMED = 12; // in a hint

/** Return the "allow" or "deny" side of permissions, as `sybline roles put` takes it. */
const linesOf = (rights, side) =>
  rights.flatMap((right) => right[side].map((name) => (name === "*" ? right.action : `${right.action}:${name}`)));

/** Parse such lines into permissions. */
function read(given) {
  const rights = new Map();
  for (const side of ["allow", "deny"]) {
    for (const line of listed(given[side])) {
      const [, action, name] = line.match(/^([^:]*):?(.*)$/);
      if (!rights.has(action)) rights.set(action, { action, allow: [], deny: [] });
      rights.get(action)[side].push(name || "*");
    }
  }
  return [...rights.values()];
}

/** Describe permissions in words, grouping the actions that apply to the same names. */
function describe(rights) {
  const groups = Map.groupBy(
    rights.flatMap((right) =>
      [
        ["", right.allow],
        ["not ", right.deny],
      ]
        .filter(([, names]) => names.length)
        .map(([not, names]) => [right.action, not, names.join(", ")]),
    ),
    ([, not, names]) => `${not}|${names}`,
  );
  return (
    [...groups.values()]
      .map(
        (some) =>
          `${some[0][1]}${some.map(([action]) => action).join(", ")}${some[0][2] === "*" ? "" : ` on ${some[0][2]}`}`,
      )
      .join("; ") || "nothing"
  );
}

/**
 * Return the users. `places` has a user's entry in each shown virtual host in which it may do something, or else one.
 * `inherited` has the roles that apply there because the user has them in the default virtual host.
 */
async function listUsers() {
  const home = knownVhosts().find((vhost) => vhost.is_default);
  const [here, there] = await Promise.all([
    listInVhosts((vhost) => listAll("Accounts/ListUsers", "users", {}, vhost)),
    home && !isCurrentVhost(home) ? listAll("Accounts/ListUsers", "users", {}, "") : [],
  ]);
  const homeRoles = new Map((showsAll() ? here.filter(({ vhost }) => !vhost) : there).map((one) => [one.name, one.roles]));
  const inheritedBy = (name, { vhost }) =>
    ((vhost && homeRoles.get(name)) || [])
      .filter((role) => Object.hasOwn(BUILT_IN, role))
      .map((role) => `${role} (in all virtual hosts)`);
  const hasAccess = (place) => place.roles.length || place.permissions || place.topic_permissions?.length;
  return [...Map.groupBy(here, ({ name }) => name)].map(([name, all]) => {
    const main = all.find(({ vhost }) => !vhost) ?? all[0],
      places = all.some(hasAccess) ? all.filter(hasAccess) : [main];
    return { ...main, places: places.map((place) => ({ ...place, inherited: inheritedBy(name, place) })) };
  });
}

function changeRoles(one, known) {
  const common = known.map((role) => role.name).filter((role) => !role.startsWith("user."));
  const hint = `one per line, such as ${common.slice(0, ROLES_NAMED).join(", ")}`;
  ask({
    title: `Roles of ${one.name}${inVhost(one)}`,
    fields: [{ name: "roles", label: "Roles", type: "list", value: one.roles, hint }],
    action: "Save",
    shown({ roles: given }) {
      const { more, less } = compare(one.roles, given);
      return [
        ...more.map((role) => userCommand("assign", one, role)),
        ...less.map((role) => userCommand("unassign", one, role)),
      ].join(" && ");
    },
    async run({ roles: given }) {
      const { more: assign, less: unassign } = compare(one.roles, given),
        { roles } = await call("Accounts/ChangeRoles", { username: one.name, assign, unassign }, one.vhost),
        all = [...roles, ...one.inherited];
      return `${one.name} has ${all.length ? `the roles ${all.join(", ")}` : "no role"}${inVhost(one)}.`;
    },
  });
}

/** Open the dialog in which anybody changes their own password. */
export function changeOwnPassword() {
  ask({
    title: "Change your password",
    text: "Your other sessions end.",
    fields: [
      { ...NEW_PASSWORD, name: "old", label: "Current password" },
      { ...NEW_PASSWORD, label: "New password" },
      { ...NEW_PASSWORD, name: "again", label: "New password again" },
    ],
    action: "Change",
    shown: () => clusterCommand("users set-password", me()),
    async run({ old, password, again }) {
      if (password !== again) throw new Error("The new passwords do not match.");
      await call("Users/SetPassword", { username: me(), password, old_password: old }, "");
      return "You have a new password.";
    },
  });
}

/** Return the buttons that change what a user may do in the virtual host of its entry. */
const accessButtons = (place, known, mayPermit) => [
  can("AssignRole") && can("UnassignRole") && button("Roles", () => changeRoles(place, known)),
  mayPermit && button("Permissions", () => changePermissions(place)),
  mayPermit && button("Topics", () => changeTopic(place)),
];

/** Return what a user may do in one virtual host. With several, each has a line and buttons of its own. */
function showAccess(place, known, mayPermit, hasButtons) {
  const roles = [...place.roles, ...place.inherited].join(", "),
    permissions = showPermissions(place, known, mayPermit);
  const where = showsAll() && h("a.place-of", { href: link("users", { vhost: vhostOf(place) }) }, vhostOf(place));
  return [
    h("div", { "data-key": place.vhost }, where, roles || (!permissions.length && "none"), permissions),
    hasButtons && h("p.access", { "data-key": place.vhost }, accessButtons(place, known, mayPermit)),
  ];
}

export function usersPage(main) {
  const maySetPasswords = can("AssignRole") && can("CreateUser") && can("DeleteUser");
  const mayPermit = can("AssignRole") && can("CreateRole");
  const users = h("tbody"),
    roles = h("tbody");
  const user = h("input", { name: "user", required: true, size: 14, "aria-label": "User" }),
    what = h(
      "select",
      { "aria-label": "Action" },
      QUESTIONS.map(([words, action]) => h("option", { value: action }, words)),
    );
  const name = h("input", { name: "queue", required: true, size: 18, "aria-label": "Queue or routing key" }),
    verdict = h("p", { role: "status" });
  const section = (title, columns, body, control) =>
    h("section.card.table", h("header.head", h("h2", title), control), table(columns, body));

  const userRow = (one, known) =>
    h(
      "tr",
      { "data-key": one.name },
      h("td.name", one.name, one.owner && h("div.soft", `managed by ${one.owner.name}`)),
      h(
        "td",
        one.places.flatMap((place) => showAccess(place, known, mayPermit, one.places.length > 1)),
        one.tags?.length > 0 && h("div.soft", `tags: ${showTags(one)}`),
        one.identities?.length > 0 &&
          h("div.soft", `identities: ${one.identities.map((each) => each.subject).join(", ")}`),
      ),
      h("td.n.wide", String(one.sessions)),
      h(
        "td.do.many",
        one.places.length === 1 && accessButtons(one.places[0], known, mayPermit),
        can("AssignRole") && button("Tags", () => changeTags(one)),
        maySetPasswords && one.name !== me() && button("Password", () => setPassword(one)),
        can("DeleteUser") && button("Delete", () => remove(one), "danger"),
      ),
    );

  const roleRow = (role) =>
    h(
      "tr",
      { "data-key": role.name },
      h("td.name", role.name),
      h("td", role.built_in ? `built in: ${BUILT_IN[role.name] ?? describe(role.rights)}` : describe(role.rights)),
      h("td.n.wide", String(role.users)),
      h(
        "td.do",
        !role.built_in && can("CreateRole") && button("Edit", () => putRole(role)),
        !role.built_in && !role.users && can("DeleteRole") && button("Delete", () => removeRole(role), "danger"),
      ),
    );

  function add() {
    ask({
      title: `New user${inVhost({ vhost: namedVhost() })}`,
      text: "An application user that may only publish and consume as listed.",
      fields: [
        { ...NEW_NAME, name: "username" },
        NEW_PASSWORD,
        {
          name: "publish",
          label: "May publish to",
          type: "list",
          hint: "routing keys, one per line; a* matches the prefix a",
        },
        { name: "consume", label: "May consume", type: "list", hint: "queues, in the same form" },
      ],
      action: "Create",
      shown: (given) =>
        command(
          "users create",
          given.username || "NAME",
          ...listed(given.publish).map((key) => ["--producer", key]),
          ...listed(given.consume).map((queue) => ["--consumer", queue]),
        ),
      async run({ username, password, publish, consume }) {
        await call("Users/Create", { username, password, publish: listed(publish), consume: listed(consume) });
        return `${username} may log in now.`;
      },
    });
  }

  function setPassword(one) {
    ask({
      title: `New password for ${one.name}`,
      text: "Its sessions end, so its programs need the new password.",
      fields: [NEW_PASSWORD],
      action: "Change",
      shown: () => clusterCommand("users set-password", one.name),
      async run({ password }) {
        await call("Users/SetPassword", { username: one.name, password });
        return `${one.name} has a new password.`;
      },
    });
  }

  function putRole(role) {
    const hint = "one per line: ACTION, or ACTION:NAME for one queue or routing key; a* matches the prefix a";
    const nameOf = (given) => role?.name ?? given.name,
      rights = role?.rights ?? [];
    ask({
      title: role ? `Edit the role ${role.name}` : "New role",
      text: role?.users ? "Changes apply at once to all users with this role." : "",
      fields: [
        ...(role ? [] : [NEW_NAME]),
        { name: "allow", label: "Allows", type: "list", value: linesOf(rights, "allow"), hint },
        { name: "deny", label: "Denies (overrides any allow)", type: "list", value: linesOf(rights, "deny") },
      ],
      action: "Save",
      shown: (given) =>
        clusterCommand(
          "roles put",
          nameOf(given) || "NAME",
          ...["allow", "deny"].flatMap((side) => listed(given[side]).map((line) => [`--${side}`, line])),
        ),
      async run(given) {
        const { roles: same } = role ? { roles: [] } : await call("Accounts/ListRoles", { prefix: given.name });
        if (same.some((one) => one.name === given.name)) throw new Error(`The role ${given.name} already exists.`);
        await call("Accounts/PutRole", { name: nameOf(given), rights: read(given) });
        return `The role ${nameOf(given)} is saved.`;
      },
    });
  }

  function removeRole(role) {
    ask({
      title: `Delete the role ${role.name}`,
      text: "No user has it.",
      action: "Delete",
      danger: true,
      shown: () => clusterCommand("roles delete", role.name),
      async run() {
        await call("Accounts/DeleteRole", { name: role.name });
        return `The role ${role.name} is deleted.`;
      },
    });
  }

  function remove(one) {
    ask({
      title: `Delete ${one.name}`,
      text:
        (knownVhosts().length > 1 ? "It is deleted in all virtual hosts. " : "") +
        "Its sessions end, and their unacked messages are requeued.",
      typed: one.name,
      action: "Delete",
      danger: true,
      shown: () => clusterCommand("users delete", one.name),
      async run() {
        const { remark } = await call("Users/Delete", { username: one.name });
        return `${one.name} is deleted${remark}.`;
      },
    });
  }

  async function question(event) {
    event.preventDefault();
    try {
      const response = await call("Accounts/CheckAccess", {
        username: user.value,
        action: what.value,
        entity: name.value,
      });
      setText(verdict, `${response.allowed ? "Yes" : "No"}: ${response.text}.`);
    } catch (error) {
      setText(verdict, error.message);
    }
  }

  const lists = h(
    "div",
    section("Users", { Name: "name", "Roles and permissions": "", Sessions: "n wide", "": "" }, users),
    section(
      "Roles",
      { Name: "name", Permissions: "", Users: "n wide", "": "" },
      roles,
      can("CreateRole") && button("New role", () => putRole()),
    ),
  );
  main.append(
    h("header.head", h("h1", "Users"), can("CreateUser") && button("New user", add, "primary")),
    showsAll()
      ? defaultVhostNote("New users and the check apply to")
      : h("p.soft", { hidden: knownVhosts().length < 2 }, `Users have these roles in the virtual host ${vhostName()}.`),
    h(
      "form.card.question",
      { onsubmit: question },
      h("span", "May"),
      user,
      what,
      name,
      h("span", "?"),
      h("button", "Check"),
      verdict,
    ),
    lists,
  );
  return watch(
    async () => {
      const [accounts, known] = await Promise.all([listUsers(), listAll("Accounts/ListRoles", "roles")]);
      return { accounts, known, total: accounts.flatMap(({ places }) => places).length + known.length };
    },
    ({ accounts, known }) => {
      update(users, accounts.map((one) => userRow(one, known)));
      update(roles, known.map(roleRow));
    },
  );
}
