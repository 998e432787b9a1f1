// The consumers page: each session's user and unacked messages.
import { call, can, listAll } from "./api.js";
import { ask, command } from "./dialog.js";
import { age, button, count, h, setText, table } from "./dom.js";
import { watch } from "./live.js";

/** Describe a session's unacked messages in a queue. A growing age reveals a consumer that hangs. */
const describe = ({ queue, messages, held_ms: ms }) =>
  `${count(Number(messages))} of ${queue}${Number(ms) < 1000 ? "" : ` for ${age(Number(ms) / 1000)}`}`;

export function consumersPage(main) {
  const rows = h("tbody"),
    none = h("p.none"),
    holding = h("input", { type: "checkbox", checked: true, onchange: draw });
  let sessions = [];
  main.append(
    h("header.head", h("h1", "Consumers"), h("label.check", holding, h("span", "Only with unacked messages"))),
    h(
      "div.card.table",
      table({ User: "name", Unacked: "", "Last used": "n", "Session expires in": "n wide", "": "" }, rows),
      none,
    ),
  );

  function end(session) {
    ask({
      title: `End a session of ${session.username}`,
      text: "Its unacked messages are requeued without counting as failed attempts. The client must log in again.",
      action: "End session",
      danger: true,
      shown: () => command("sessions end", session.username, ["--id", session.id]),
      run: async () => `${(await call("Accounts/EndSessions", { id: session.id })).ended} session ended.`,
    });
  }

  function draw() {
    const shown = sessions.filter((session) => !holding.checked || session.held.length);
    setText(none, shown.length ? "" : "No consumer has unacked messages.");
    rows.replaceChildren(
      ...shown.map((session) =>
        h(
          "tr",
          h("td.name", session.username),
          h("td", session.held.map(describe).join(", ") || "–"),
          h("td.n", Number(session.used_ms_ago) < 1000 ? "now" : `${age(Number(session.used_ms_ago) / 1000)} ago`),
          h("td.n.wide", age(Number(session.ends_in_ms) / 1000)),
          h("td.do", can("DeleteUser") && button("End", () => end(session), "danger")),
        ),
      ),
    );
  }

  return watch(
    async () => {
      const found = await listAll("Accounts/ListSessions", "sessions");
      return { sessions: found, total: found.length };
    },
    (found) => {
      ({ sessions } = found);
      draw();
    },
    { still: rows },
  );
}
