// The section of a queue's page with its messages, which are peeked and not consumed, and its exact search.
import { go, namedVhost, parameter, setParameter } from "./address.js";
import { call, can } from "./api.js";
import { button, clock, count, h, setText } from "./dom.js";
import { follower, steadily } from "./live.js";
import { deleteMatching, redriveMatching, runMatching } from "./matching.js";
import { BODY_BYTES, messageList } from "./message_list.js";
import { PLACES } from "./readers.js";
import { callWhenFree, narrowed, parseFilter, pathOfSearch, pathOfWideSearch, scan, term, without } from "./scan.js";
import { inWords, speaksOfJobs, t } from "./words.js";

const PAGE = 50;
const JOBS_PAGE = 20; // More sections follow below.
const FAILED = /(?<!\S)(job-)?state:failed(?!\S)/;
const SYNTAX = "Any text, and job:NAME id:ID group:NAME error:TEXT state:STATE since:2h reason:REASON header:NAME=VALUE";

/**
 * Return the paged table of messages. `begin()` reloads the first page, and `search(text)` shows that of a search.
 * Call `follow(state)` with each poll.
 * onChange: Is called after an action on messages, and when the user asks for a refresh.
 */
export function messageTable(name, onChange) {
  const harmless = speaksOfJobs() ? "" : "Peeking does not consume messages.",
    pageSize = speaksOfJobs() ? JOBS_PAGE : PAGE;
  const list = messageList({ name, vhost: namedVhost() }, onChange),
    { shown } = list,
    looser = h("a", "Search all queues, in any case and word by word."),
    hint = h("p.hint", { hidden: true }, "This search is exact, because it selects what you delete. ", looser),
    note = h("p", { "aria-live": "polite" }, harmless),
    age = h("small.age"),
    more = h("button", { type: "button", hidden: true, onclick: () => load() }, "Show more");
  const box = h("input", {
    type: "search",
    placeholder: speaksOfJobs() ? "Any text, or tenant:NAME job:NAME error:TEXT" : "Search messages of this queue",
    "aria-label": t`Search messages`,
    title: inWords(SYNTAX),
    autocomplete: "off",
    spellcheck: "false",
    value: parameter("q") ?? "",
    oninput: () => box.value || search(""),
  });
  const mayPeek = can("PeekQueue", name);
  let request, searched, start, source, loadedMs, isCounting;

  /** Return a button that does something to all messages of the search. */
  function actOnAll(label, open, kind) {
    async function onclick({ currentTarget: made }) {
      if (box.value !== searched) search(box.value.trim()); // It was typed without Enter.
      const own = request;
      if (!own?.filter) return;
      function say(text) {
        const isSame = box.value === searched;
        if (isCurrent(own)) setText(note, isSame ? text : "The search has changed, so nothing was done.");
        return isCurrent(own) && isSame;
      }
      const given = { name, filter: own.filter, search: searched, origin: source.origin };
      made.disabled = isCounting = true;
      await open({ ...given, say, done: onChange }).catch((error) => say(error.message));
      made.disabled = isCounting = false;
    }
    return button(label, onclick, kind);
  }
  const redriveAll = actOnAll(t`Redrive matching`, redriveMatching),
    runAll = actOnAll("Run matching now", runMatching),
    deleteAll = actOnAll("Delete matching", deleteMatching, "danger");

  function showActions() {
    const hasMatches = Boolean(request?.filter && shown.length && source && !source.isStream);
    redriveAll.hidden = !(hasMatches && source.hasDeadLetters && can("RedriveQueue", name));
    deleteAll.hidden = !(hasMatches && can("PurgeQueue", name));
    runAll.hidden = deleteAll.hidden || !source.hasDelays;
  }

  /** Say what kind of queue this is: {isStream, isNewestFirst, hasDeadLetters, hasDelays, origin, failedIn, failedOf}. */
  function describeSource(given) {
    const isFirst = !source;
    source = given;
    if (isFirst && source.failedIn && FAILED.test(box.value)) {
      history.replaceState(null, "", pathOfFailed(box.value));
      dispatchEvent(new Event("moved"));
    } else if (isFirst) begin();
    showActions();
  }

  const pathOfFailed = (text) => pathOfSearch(source.failedIn, without(text, ["state", "job-state"]));

  const isCurrent = (own) => own === request && section.isConnected;

  function append(found) {
    if (shown.length) list.append(found); // The page must not scroll along with "Show more".
    else steadily(() => list.append(found));
    showActions();
  }

  /** Append the next page of all messages. Return whether it is the last, and what to say. */
  async function peek(own) {
    const page = await call("Queues/PeekMessages", own);
    own.after = page.next;
    if (own === request) append(page.messages);
    const none = start ? "There is no message from there on." : "The queue is empty.";
    return [page.next === "0", shown.length ? `Oldest first. ${harmless}` : none];
  }

  /** Return the full names for a job's name without its module. A filter is exact, so that no deletion widens. */
  async function completeJob(short) {
    const { tallies } = await callWhenFree("CountMessages", { name, by: ["job"] }),
      names = tallies[0].values.map(({ value }) => value);
    return names.includes(short) ? [] : names.filter((each) => [".", ":"].some((dot) => each.endsWith(dot + short)));
  }

  /** As `peek` for a search, which may take many calls. */
  async function find(own) {
    let scanned = 0;
    own.page_size = pageSize;
    const isComplete = await scan("FindMessages", own, ({ messages, progress }) => {
      if (!isCurrent(own)) return false;
      append(messages);
      scanned += Number(progress.scanned);
      if (!progress.complete) setText(note, `Searching: ${count(scanned)} of ${count(Number(progress.total))} examined …`);
      own.page_size -= messages.length;
      return own.page_size > 0;
    });
    const order = `${own.newest_first ? "Newest" : "Oldest"} first. ${harmless}`;
    if (!own.filter) return [isComplete, shown.length ? order : "The queue is empty."];
    if (!isComplete) return [false, `The ${own.newest_first ? "newest" : "first"} ${count(shown.length)} that match. There may be more.`];
    const names = shown.length || !own.filter.job ? [] : await completeJob(own.filter.job);
    if (names.length === 1 && isCurrent(own)) search(narrowed("job", names[0]));
    if (names.length > 1) return [true, `Which job do you mean: ${names.join(", ")}?`];
    return [true, shown.length ? `All that match: ${count(shown.length)}.` : t`No message matches.`];
  }

  async function load() {
    const own = request;
    more.disabled = true;
    const read = own.filter || own.newest_first ? find : peek,
      [isLast, text] = await read(own).catch((error) => [!shown.length, error.message]);
    if (own !== request) return;
    Object.assign(more, { hidden: isLast, disabled: false });
    hint.hidden = !own.filter || shown.length > 0;
    looser.href = pathOfWideSearch(searched);
    setText(note, text);
  }

  function begin() {
    if (!mayPeek) return setText(note, t`You have no permission to peek at this queue's messages.`);
    if (!source) return showActions();
    list.clear();
    [searched, loadedMs] = [box.value, Date.now()];
    setText(age, `As of ${clock(loadedMs)}`);
    try {
      const failed = source.failedOf ? [term("queue", source.failedOf), "state:failed", "job-state:failed"] : [],
        filter = parseFilter(searched, [term("queue", name), ...failed]);
      request = { name, page_size: pageSize, start, body_bytes_max: BODY_BYTES, ...(filter && { filter }) };
      if (source.isNewestFirst) request.newest_first = true;
    } catch (error) {
      request = null;
      append([]);
      more.hidden = hint.hidden = true;
      return setText(note, error.message);
    }
    return load();
  }

  /** Return whether the first page would have the same rows now. */
  async function isUnchanged() {
    const method = request.filter || request.newest_first ? "FindMessages" : "PeekMessages",
      first = { ...request, page_size: pageSize, body_bytes_max: 1, cursor: undefined, after: undefined },
      page = await callWhenFree(method, first).catch(() => null); // A reload reports the error.
    const describe = (rows) => JSON.stringify(rows?.map(({ id, state, failures }) => [id, state, failures]));
    return describe(page?.messages) === describe(shown);
  }

  const isBusy = () => document.querySelector("dialog") || more.disabled || isCounting || box.value !== searched;
  const follow = follower(async () => {
    const isHeld = () => isBusy() || shown.length > pageSize || list.isInUse();
    if (!request || (!isHeld() && (await isUnchanged()))) return;
    if (!isHeld()) return begin();
    if (!isBusy()) setText(age, `As of ${clock(loadedMs)}. The queue has changed since.`);
    return false;
  });

  function search(text) {
    if (source?.failedIn && FAILED.test(text)) return go(pathOfFailed(text));
    box.value = text;
    setParameter("q", text);
    list.clear();
    list.append([]);
    begin();
    showActions();
  }

  function onsearch(event) {
    event.preventDefault();
    search(box.value.trim());
  }

  const again = button("Refresh", onChange);
  const section = h(
    "section.card.table",
    h("header.head", h("div", h("h2", t`Messages`), note, age), mayPeek && again),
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
    list.elements,
    hint,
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
  return { section, begin, follow, search, describeSource, offerSeeking, searched: () => box.value };
}
