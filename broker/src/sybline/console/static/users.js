// The users page: users, roles and their permissions, and an access check.
import { link } from "./address.js";
import { call, can, isCurrentVhost, knownVhosts, listAll, listInVhosts, me, showsAll, vhostName, vhostOf } from "./api.js";
import { ask, clusterCommand, command, compare, listed } from "./dialog.js";
import { button, h, setText, table } from "./dom.js";
import { update, watch } from "./live.js";
import { changePermissions, changeTags, changeTopic, showPermissions, showTags } from "./permissions.js";
import { defaultVhostNote } from "./vhosts.js";

const QUESTIONS = [
  ["publish to", "SubmitMessage"],
  ["consume from", "GetMessages"],
  ["purge", "PurgeQueue"],
  ["peek at", "PeekQueue"],
  ["redrive", "RedriveQueue"],
];

const ownRole = (username) => `user.${username}`; // as `sybline users create` names it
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
 * Return the users. `inherited` has the roles that apply here because a user has them in the default virtual host.
 * `places` has its entry in each virtual host that the page shows.
 */
async function listUsers() {
  const home = knownVhosts().find((vhost) => vhost.is_default);
  const [here, there] = await Promise.all([
    listInVhosts((vhost) => listAll("Accounts/ListUsers", "users", {}, vhost)),
    home && !isCurrentVhost(home) ? listAll("Accounts/ListUsers", "users", {}, "") : [],
  ]);
  const everywhere = (roles) =>
    roles.filter((role) => Object.hasOwn(BUILT_IN, role)).map((role) => `${role} (in all virtual hosts)`);
  const inherited = new Map(there.map(({ name, roles }) => [name, everywhere(roles)]));
  return [...Map.groupBy(here, ({ name }) => name)].map(([name, places]) => ({
    ...(places.find(({ vhost }) => !vhost) ?? places[0]),
    inherited: inherited.get(name) ?? [],
    places,
  }));
}

/** Return what a user may do in each virtual host in which it has a role or permissions. */
function showAccess({ places, inherited }, known, mayPermit) {
  const lines = places.flatMap((place) => {
    const { vhost } = place,
      roles = [...place.roles, ...inherited].join(", "),
      permissions = showPermissions(place, known, mayPermit && !(showsAll() && vhost)),
      where = showsAll() && h("a.place-of", { href: link("users", { vhost: vhostOf(place) }) }, vhostOf(place));
    return roles || permissions.length ? [h("div", where, roles, permissions)] : [];
  });
  return lines.length ? lines : "none";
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
        showAccess(one, known, mayPermit),
        one.tags?.length > 0 && h("div.soft", `tags: ${showTags(one)}`),
        one.identities?.length > 0 &&
          h("div.soft", `identities: ${one.identities.map((each) => each.subject).join(", ")}`),
      ),
      h("td.n.wide", String(one.sessions)),
      h(
        "td.do.many",
        can("AssignRole") && can("UnassignRole") && button("Roles", () => changeRoles(one, known)),
        mayPermit && button("Permissions", () => changePermissions(one)),
        mayPermit && button("Topics", () => changeTopic(one)),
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
      title: "New user",
      text: "An application user that may only publish and consume as listed.",
      fields: [
        { name: "username", label: "Name", required: true },
        { name: "password", label: "Password", type: "password", required: true },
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
      async run(given) {
        const rights = [
          [["SubmitMessage", "SubmitBatchedMessages"], listed(given.publish)],
          [["GetMessages", "Ack", "BatchAck"], listed(given.consume)],
        ].flatMap(([actions, allow]) => (allow.length ? actions.map((action) => ({ action, allow })) : []));
        const role = ownRole(given.username);
        const { users: same } = await call("Accounts/ListUsers", { prefix: given.username });
        if (same.some((one) => one.name === given.username))
          throw new Error(`The user ${given.username} already exists.`);
        if (rights.length) await call("Accounts/PutRole", { name: role, rights });
        try {
          await call("Accounts/CreateUser", {
            username: given.username,
            password: given.password,
            roles: rights.length ? [role] : [],
          });
        } catch (error) {
          // The member rejects this if the user was created after all.
          if (rights.length) await call("Accounts/DeleteRole", { name: role }).catch(() => {});
          throw error;
        }
        return `${given.username} may log in now.`;
      },
    });
  }

  function changeRoles(one, known) {
    const common = known.map((role) => role.name).filter((role) => !role.startsWith(ownRole("")));
    ask({
      title: `Roles of ${one.name}`,
      fields: [
        {
          name: "roles",
          label: "Roles",
          type: "list",
          value: one.roles,
          hint: `one per line, such as ${common.slice(0, ROLES_NAMED).join(", ")}`,
        },
      ],
      action: "Save",
      shown({ roles: given }) {
        const { more, less } = compare(one.roles, given);
        return [
          ...more.map((role) => command("users assign", one.name, role)),
          ...less.map((role) => command("users unassign", one.name, role)),
        ].join(" && ");
      },
      async run({ roles: given }) {
        const { more, less } = compare(one.roles, given);
        for (const role of more) await call("Accounts/AssignRole", { username: one.name, role });
        for (const role of less) await call("Accounts/UnassignRole", { username: one.name, role });
        return `${one.name} has ${listed(given).length ? `the roles ${listed(given).join(", ")}` : "no role"}.`;
      },
    });
  }

  function setPassword(one) {
    ask({
      title: `New password for ${one.name}`,
      text: "Its sessions end, so its programs need the new password.",
      fields: [{ name: "password", label: "Password", type: "password", required: true }],
      action: "Change",
      shown: () => clusterCommand("users set-password", one.name),
      async run({ password }) {
        await call("Admin/SetPassword", { username: one.name, password });
        return `${one.name} has a new password.`;
      },
    });
  }

  function putRole(role) {
    const hint = "one per line: ACTION, or ACTION:NAME for one queue or routing key; a* matches the prefix a";
    const nameOf = (given) => role?.name ?? given.name;
    ask({
      title: role ? `Edit the role ${role.name}` : "New role",
      text: role?.users ? "Changes apply at once to all users with this role." : "",
      fields: [
        ...(role ? [] : [{ name: "name", label: "Name", required: true }]),
        { name: "allow", label: "Allows", type: "list", value: linesOf(role?.rights ?? [], "allow"), hint },
        {
          name: "deny",
          label: "Denies (overrides any allow)",
          type: "list",
          value: linesOf(role?.rights ?? [], "deny"),
        },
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
        await call("Accounts/DeleteUser", { username: one.name });
        const { roles: known } = await call("Accounts/ListRoles", { prefix: ownRole(one.name) });
        if (known.some((role) => role.name === ownRole(one.name) && !role.users))
          await call("Accounts/DeleteRole", { name: ownRole(one.name) });
        return `${one.name} is deleted.`;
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
      ? defaultVhostNote("Changes of roles and permissions, and the check, apply to")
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
