// The table of a queue's messages, which are peeked and not consumed, with their actions.
import { call, can } from "./api.js";
import { bodyView, decode, fromBase64 } from "./body.js";
import { ask, command } from "./dialog.js";
import { age, button, count, h, pairs, put, setText, table } from "./dom.js";
import { deleteMatching, redriveMatching, runMatching } from "./matching.js";
import { PLACES } from "./readers.js";
import { explain } from "./redrive.js";
import { labelOf, parseFilter, pathOfSearch, scan, SYNTAX } from "./scan.js";

const PAGE = 50;
const BODY_BYTES = 20000;
const COLUMNS = {
  "#": "n",
  Job: "job",
  Group: "group wide",
  Body: "",
  State: "wide",
  Due: "wider",
  Priority: "n wider",
  Age: "n",
  Failed: "n wide",
};

/** Return a Unix time in milliseconds as local time, and how far ahead it is; "" for 0. */
function moment(ms) {
  if (!Number(ms)) return "";
  const aheadS = (Number(ms) - Date.now()) / 1000;
  return new Date(Number(ms)).toLocaleString() + (aheadS >= 1 ? ` (in ${age(aheadS)})` : "");
}

const stateOf = ({ state }) => labelOf(state);

const isRetained = (message) => stateOf(message) === "retained";

/** Return which job a message is, and what steers its delivery. */
const deliveryOf = (message) => [
  ["Job", message.job],
  ["Job id", message.job_id],
  ["State", stateOf(message)],
  ["Due", moment(message.ready_at_ms)],
  ["Expires", moment(message.expires_at_ms)],
  ["Priority", message.priority > 0 && String(message.priority)],
  ["Group", message.group],
  ["Exchange", message.destination?.exchange],
  ["Routing key", message.destination?.routing_key],
];

const describeDeath = ({ queue, reason, count: times, at_ms: atMs }) =>
  `${queue}: ${explain(reason)}, ${times > 1 ? `${times} times, last ` : ""}at ${moment(atMs)}`;

/** Return a message's two rows: a summary, and the details that a click expands. */
function messageRows(queue, message, number, actions) {
  const bytes = fromBase64(message.body),
    body = decode(bytes, bytes.length < message.size),
    letter = message.dead_letter;
  const id = `message-${message.id}`,
    full = h("tr.full", { hidden: true, id });
  const toggled = { type: "button", "aria-expanded": "false", "aria-controls": id, onclick: toggle };
  const open = h("button.body", toggled, body.replaceAll(/\r?\n/g, " ⏎ ") || "(empty)");

  function toggle() {
    if (!full.hasChildNodes()) put(full, h("td", { colspan: Object.keys(COLUMNS).length }, drawWhole()));
    full.hidden = !full.hidden;
    open.setAttribute("aria-expanded", String(!full.hidden));
  }

  function drawWhole() {
    const { text, note, buttons } = bodyView(queue, message);
    const headers = Object.entries({ ...message.headers?.texts, ...message.headers?.data }).sort();
    return [
      h(
        "div.facts",
        h("span", "id ", h("code", message.id), note),
        h("span", actions(message), buttons),
      ),
      h("dl.pairs", pairs(deliveryOf(message))),
      message.error !== "" && h("p.error", message.error),
      letter &&
        h("p", `From ${letter.queue}: ${explain(letter.reason)}. Failed attempts: ${letter.failures}.`),
      letter?.deaths.length > 0 &&
        h("dl.pairs", h("div", h("dt", "Deaths"), letter.deaths.map((death) => h("dd", describeDeath(death))))),
      headers.length > 0 && h("p", headers.map(([key, value]) => `${key}: ${value}`).join(" · ")),
      ...text,
    ];
  }

  const failures = letter?.failures || message.failures;
  const row = h(
    "tr",
    h("td.n", isRetained(message) ? message.id : String(number)),
    h("td.job", h("b", { title: message.job }, message.job), h("small", { title: message.job_id }, message.job_id)),
    h("td.group.wide", { title: message.group }, message.group),
    h("td.preview", open, message.error !== "" && h("small.warn", { title: message.error }, message.error)),
    h("td.wide", stateOf(message)),
    h("td.wider.due", moment(message.ready_at_ms) || "–"),
    h("td.n.wider", message.priority ? String(message.priority) : "–"),
    h("td.n", age(Number(message.age_ms) / 1000)),
    h("td.n.wide", failures ? h("span.warn", String(failures)) : "0"),
  );
  return [row, full];
}

/**
 * Return the paged table of messages. `begin()` reloads the first page, and `search(text)` shows that of a search.
 * onChange: Is called after an action on messages, and when the user asks for a refresh.
 */
export function messageTable(name, onChange) {
  const rows = h("tbody"),
    list = table(COLUMNS, rows, "table.messages"),
    note = h("p", { "aria-live": "polite" }, "Peeking does not consume messages."),
    more = h("button", { type: "button", hidden: true, onclick: load }, "Show more");
  const box = h("input", {
    type: "search",
    placeholder: "Search messages",
    "aria-label": "Search messages",
    title: SYNTAX,
    autocomplete: "off",
    spellcheck: "false",
    value: new URLSearchParams(location.search).get("q") ?? "",
    oninput: () => box.value || search(""),
  });
  const mayPeek = can("PeekQueue", name);
  let request, searched, shown, start, source;

  /** Return a button that does something to one message. */
  function act(message, title, text, line, method, kind) {
    const what = {
      title: `${title} this message`,
      text,
      action: title,
      danger: kind === "danger",
      shown: () => command(line, name, ["--id", message.id]),
      async run() {
        const response = await call(method, { name, ids: [message.id] });
        const changed = response.moved ?? response.purged;
        return changed === "0" ? "Failed: the message is gone, or the target queue is full." : "Done.";
      },
      done: onChange,
    };
    return button(title, () => ask(what), kind);
  }

  const redrive = (message) =>
    act(
      message,
      "Redrive",
      "It returns to its source queue as a new message.",
      "queues redrive",
      "Queues/RedriveMessages",
    );
  const remove = (message) => act(message, "Delete", "It will be lost.", "queues purge", "Queues/PurgeQueue", "danger");
  const actions = (message) => [
    message.dead_letter && !isRetained(message) && can("RedriveQueue", name) && redrive(message),
    !["unacked", "retained"].includes(stateOf(message)) && can("PurgeQueue", name) && remove(message),
  ];

  /** Return a button that does something to all messages of the search. */
  function actOnAll(label, open, kind) {
    async function onclick() {
      if (box.value !== searched) search(box.value.trim()); // It was typed without Enter.
      const own = request;
      if (!own?.filter) return;
      function say(text) {
        const isSame = box.value === searched;
        if (isCurrent(own)) setText(note, isSame ? text : "The search has changed, so nothing was done.");
        return isCurrent(own) && isSame;
      }
      made.disabled = true;
      await open({ name, filter: own.filter, origin: source.origin, say, done: onChange }).catch((e) => say(e.message));
      made.disabled = false;
    }
    const made = button(label, onclick, kind);
    return made;
  }
  const redriveAll = actOnAll("Redrive matching", redriveMatching),
    runAll = actOnAll("Run matching now", runMatching),
    deleteAll = actOnAll("Delete matching", deleteMatching, "danger");

  function showActions() {
    const hasMatches = Boolean(request?.filter && shown && source && !source.isStream);
    redriveAll.hidden = !(hasMatches && source.hasDeadLetters && can("RedriveQueue", name));
    deleteAll.hidden = !(hasMatches && can("PurgeQueue", name));
    runAll.hidden = deleteAll.hidden || !source.hasDelays;
  }

  /** Say what kind of queue this is: {isStream, hasDeadLetters, hasDelays, origin}. For `origin`, see `redriveDialog`. */
  function describeSource(given) {
    source = given;
    showActions();
  }

  const isCurrent = (own) => own === request && section.isConnected;

  function append(found) {
    if (!shown) rows.replaceChildren();
    rows.append(...found.flatMap((message) => messageRows(name, message, ++shown, actions)));
    list.classList.toggle("with-jobs", rows.querySelector(".job > :not(:empty)") !== null);
    list.classList.toggle("with-groups", rows.querySelector(".group:not(:empty)") !== null);
    showActions();
  }

  /** Append the next page of all messages. Return whether it is the last, and what to say. */
  async function peek(own) {
    const page = await call("Queues/PeekMessages", own);
    own.after = page.next;
    if (own === request) append(page.messages);
    const none = start ? "There is no message from there on." : "The queue is empty.";
    return [page.next === "0", shown ? "Oldest first. Peeking does not consume messages." : none];
  }

  /** The same for a search, which may take many calls. */
  async function find(own) {
    let scanned = 0;
    own.page_size = PAGE;
    const isComplete = await scan("FindMessages", own, ({ messages, progress }) => {
      if (!isCurrent(own)) return false;
      append(messages);
      scanned += Number(progress.scanned);
      setText(note, `Searching: ${count(scanned)} of ${count(Number(progress.total))} examined …`);
      own.page_size -= messages.length;
      return own.page_size > 0;
    });
    if (!isComplete) return [false, `The first ${count(shown)} that match. There may be more.`];
    return [true, shown ? `All that match: ${count(shown)}.` : "No message matches."];
  }

  async function load() {
    const own = request;
    more.hidden = true;
    const [isLast, text] = await (own.filter ? find(own) : peek(own)).catch((error) => [!shown, error.message]);
    if (own !== request) return;
    more.hidden = isLast;
    setText(note, text);
  }

  function begin() {
    if (!mayPeek) return setText(note, "You have no permission to peek at this queue's messages.");
    shown = 0;
    searched = box.value;
    try {
      const filter = parseFilter(box.value);
      request = { name, page_size: PAGE, start, body_bytes_max: BODY_BYTES, ...(filter && { filter }) };
    } catch (error) {
      request = null;
      append([]);
      more.hidden = true;
      return setText(note, error.message);
    }
    showActions();
    load();
  }

  function search(text) {
    box.value = text;
    history.replaceState(null, "", pathOfSearch(name, text));
    rows.replaceChildren();
    begin();
  }

  function onsearch(event) {
    event.preventDefault();
    search(box.value.trim());
  }

  const again = button("Refresh", onChange);
  const section = h(
    "section.card.table",
    h("header.head", h("div", h("h2", "Messages"), note), mayPeek && again),
    mayPeek &&
      h(
        "form.tools",
        { role: "search", onsubmit: onsearch },
        h("label.search", box, h("kbd", "/")),
        h("button", { type: "submit" }, "Search"),
        redriveAll,
        runAll,
        deleteAll,
      ),
    list,
    more,
  );
  begin();

  /** Add the form with which a stream is browsed by offset or time. */
  function offerSeeking() {
    const place = h("input", { "aria-label": "Start at", placeholder: "Offset, age or time", title: PLACES });
    function onsubmit(event) {
      event.preventDefault();
      start = place.value.trim();
      begin();
    }
    again.replaceWith(h("form.actions", { onsubmit }, place, h("button", { type: "submit" }, "Show")));
  }
  return { section, begin, search, describeSource, offerSeeking, hasSearch: box.value !== "" };
}
