// What the pages of sessions and of connections share: the list of sessions, and ending one.
import { call, can, listAll, mySession, showsAll, vhostName, vhostOf } from "./api.js";
import { ask, command } from "./dialog.js";
import { age, button, count } from "./dom.js";
import { watch } from "./live.js";

function describe(held) {
  const seconds = Number(held.held_ms) / 1000,
    place = showsAll() ? ` in ${vhostOf(held)}` : "";
  return `${count(Number(held.messages))} of ${held.queue}${place}${seconds < 1 ? "" : ` for ${age(seconds)}`}`;
}

/** Describe a session's unacked messages. A growing age reveals a consumer that hangs. */
export const describeUnacked = (held) => held.map(describe).join(", ") || "–";

/** Return the logins, and one entry for each AMQP connection with the unacked messages of all its consumers. */
function joinConnections(sessions) {
  const joined = new Map();
  for (const session of sessions) {
    const id = session.connection?.session ?? session.id;
    if (!joined.has(id)) joined.set(id, { ...session, id, held: [] });
    if (session.id === id) joined.get(id).connection = session.connection; // Only this one has the channels.
    joined.get(id).held.push(...session.held);
  }
  return [...joined.values()];
}

/** A login belongs to no virtual host, but a connection does. */
const isHere = ({ connection }) => showsAll() || !connection?.vhost || connection.vhost === vhostName();

/** Poll the sessions for `take`, and return a function that stops polling. */
export const watchSessions = (take, request) =>
  watch(
    async () => {
      const found = await listAll("Accounts/ListSessions", "sessions", { ...request, all_vhosts: showsAll() });
      return { sessions: found, total: found.length };
    },
    ({ sessions }) => take(joinConnections(sessions.filter(isHere))),
  );

function end({ id, username, connection }) {
  const action = connection ? "Close connection" : "End session",
    who = id === mySession() ? "This is your own session, so you" : "The client",
    consequence = connection ? "Its exclusive queues are deleted." : `${who} must log in again.`;
  ask({
    title: connection ? `Close the connection from ${connection.address}` : `End a session of ${username}`,
    text: `Its unacked messages are requeued without counting as failed attempts. ${consequence}`,
    action,
    danger: true,
    shown: () => command("sessions end", username, ["--id", id]),
    async run() {
      const { ended } = await call("Accounts/EndSessions", { id });
      return connection ? "The connection closes within two seconds." : `${ended} session ended.`;
    },
  });
}

/** Return the button that ends a session or closes a connection, if the user may do that. */
export const endButton = (session) =>
  can("DeleteUser") && button(session.connection ? "Close" : "End", () => end(session), "danger");
