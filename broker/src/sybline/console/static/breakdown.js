// What a queue holds: its largest groups, job names and causes of errors. Each links to its messages.
import { can } from "./api.js";
import { button, clock, count, h, messages, setText, table } from "./dom.js";
import { follower, steadily, update } from "./live.js";
import { callWhenFree, Counts, linkTo, narrowed, pathOfSearch, scan } from "./scan.js";
import { inWords, t, titled } from "./words.js";

const SHOWN = 10;
const CHIPS = 6;
const TITLES = { group: "Group", job: "Job", cause: "Error" };

/**
 * Return the section, the `chips` of its largest groups, `begin(queue)`, which loads it for a queue as GetQueue returns
 * it, and `follow(state)` for each poll.
 * search(text): Shows the messages that match a search.
 * actionsOf(group): Returns the buttons for a group.
 */
export function breakdown(name, search, actionsOf) {
  const lists = Object.fromEntries(Object.keys(TITLES).map((by) => [by, h("div", { hidden: true, "data-by": by })])),
    note = h("p"),
    age = h("small.age"),
    chips = h("div.chips.tenants", { role: "group", "aria-label": "Largest tenants" }),
    rest = button("Count all", () => countOn(true));
  rest.hidden = true;
  const section = h(
    "section.card.table.breakdown",
    { hidden: true, "aria-label": t`Largest groups and jobs` },
    h("header.head", h("div", h("h2", t`Largest groups and jobs`), note, age), rest),
    h("div.lists", Object.values(lists)),
  );
  const drawn = new Map(); // The arguments of `draw`, by field.
  let request, counts, isIndexed, isCounted;

  const hasActions = (by) => by === "group" && isIndexed && can("CreateQueue", name);

  function drawLink(kind, by, value, ...children) {
    const q = () => narrowed(inWords(by), value),
      link = linkTo(() => pathOfSearch(name, q()));
    function onclick(event) {
      if (event.metaKey || event.ctrlKey || event.shiftKey) return;
      event.preventDefault();
      event.stopPropagation(); // A new page would count again.
      search(q());
    }
    return h(kind, { ...link, title: value, "data-key": value, onclick }, value, children);
  }

  function drawRow(by, value, total) {
    const example = by === "cause" && counts.examples.get(value);
    return h(
      "tr",
      { "data-key": value },
      h(
        "td.name",
        drawLink("a", by, value),
        example && example !== value && h("small.example", { title: example }, example),
      ),
      h("td.n", count(total)),
      hasActions(by) && h("td", actionsOf(value)),
    );
  }

  /** Show [value, messages] pairs. `distinct` is the number of all values. */
  function draw(by, pairs, distinct = pairs.length) {
    drawn.set(by, [by, pairs, distinct]);
    const rows = pairs.slice(0, SHOWN).map(([value, total]) => drawRow(by, value, total)),
      title = TITLES[by] + (distinct > rows.length ? ` (${rows.length} of ${count(distinct)})` : "");
    const columns = { [title]: "", Messages: "n", ...(hasActions(by) && { Actions: "" }) };
    update(lists[by], table(titled(columns), h("tbody", rows))).hidden = !lists[by].querySelector("td");
    const drawChip = ([value, total]) => drawLink("a.chip", by, value, " ", h("i", count(total)));
    if (by === "group") update(chips, pairs.length > 0 && h("span", "Tenants"), pairs.slice(0, CHIPS).map(drawChip));
    section.hidden = Object.values(lists).every((list) => list.hidden) && rest.hidden;
  }

  function fail(error) {
    setText(note, error.message);
    section.hidden = false;
  }

  async function listGroups() {
    const { groups, total } = await callWhenFree("ListGroups", { name, count: SHOWN });
    steadily(() => draw("group", groups.map((group) => [group.name, Number(group.messages)]), Number(total)));
  }

  /** Count for the time of one call, because every visit of the page does so, or else to the end. */
  async function countOn(isWhole) {
    const own = request;
    function take(response) {
      if (own !== request) return false;
      counts.add(response);
      const { complete, total } = counts.progress,
        what = own.by.includes("group") ? "These counts" : "The counts of jobs and errors";
      rest.hidden = complete;
      steadily(() => own.by.forEach((by) => draw(by, counts.largest(by).filter(([value]) => value))));
      const partial = complete ? "" : `${what} cover only the first ${count(counts.scanned)} of ${messages(total)}. `;
      setText(note, partial + (counts.isCut ? "There are too many different values, so some counts are too low." : ""));
      return isWhole && section.isConnected;
    }
    isCounted = isWhole;
    rest.disabled = true;
    await scan("CountMessages", own, take).catch(fail);
    rest.disabled = false;
  }

  function reload() {
    request = { name, by: ["job", "cause", ...(isIndexed ? [] : ["group"])] };
    counts = new Counts();
    setText(age, `As of ${clock(Date.now())}`);
    return Promise.all([isIndexed && listGroups().catch(fail), countOn(false)]);
  }

  function begin(queue) {
    // Other queues know the sizes of their groups without a scan.
    isIndexed = !queue.stream && !queue.dead_letters_of && queue.routing_keys.length > 0;
    if (can("PeekQueue", name)) reload();
  }

  // A short count must not replace the whole one that the user has asked for.
  const followChanges = follower(() => request && (isCounted ? isIndexed && listGroups().catch(fail) : reload()));
  function follow(state) {
    drawn.forEach((each) => draw(...each)); // The buttons of a group change with its overrides.
    followChanges(state);
  }
  return { section, chips, begin, follow };
}
