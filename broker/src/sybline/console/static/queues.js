// The queues page: depth and rates of all queues, and which ones need attention.
import { createQueue, createStream } from "./actions.js";
import { go, parameter, pathOf, setParameter } from "./address.js";
import { canAny, fetchData, fetchListing, noteJobs, showsAll, vhostOf } from "./api.js";
import { sparkline } from "./chart.js";
import { age, button, count, filterBox, h, isCommand, rate, setText, short } from "./dom.js";
import { jobQueueTable } from "./job_counts.js";
import { update, watch } from "./live.js";

const STEP = 50; // Rows to draw at first, and to add whenever the end of the table comes into view.
const COLUMNS = [
  // key, title, class
  ["name", "Queue", "name"],
  ["ready", "Ready", "n"],
  ["trend", "Last minute", "trend"],
  ["in", "In / s", "n wide"],
  ["out", "Out / s", "n wide"],
  ["leased", "Unacked", "n wider"],
  ["consumers", "Consumers", "n wider"],
  ["oldest_s", "Oldest", "n wide"],
  ["type", "Type", "label wider"],
  ["policy", "Policy", "label wider"],
];
const TEXT_COLUMNS = ["name", "type", "policy"];
const has =
  (...kinds) =>
  (q) =>
    q.troubles.some(({ kind }) => kinds.includes(kind));
const VIEWS = [
  ["All", () => true],
  ["Need attention", (q) => q.trouble],
  ["Full or almost", has("full", "rejecting", "almost full", "many keys")],
  ["Old unacked", has("old unacked")],
  ["No consumer", has("no consumer")],
  ["Growing", has("growing")],
  ["Busy", (q) => q.in + q.out > 100],
  ["Dead letters", has("dead letters")],
  ["Empty", (q) => q.ready + q.leased + q.delayed + q.scheduled === 0 && !q.retained],
];

const viewKey = (label) => label.toLowerCase().replace("need ", "");
const signed = (n) => (n < 0 ? "−" : "+") + count(Math.abs(n));

function drawRow(q) {
  const href = pathOf(q.name, q.vhost),
    spark = sparkline(),
    others = [q.blocked && `+${short(q.blocked)} blocked`, q.scheduled && `+${short(q.scheduled)} scheduled`];
  if ("retained" in q) others.push(`${short(q.retained)} retained`);
  spark.draw(q.trend);
  const cells = {
    name: [
      h("a", { href, title: q.name }, q.name),
      h("small.in", vhostOf(q)),
      h("small.warn", [q.held_by, ...q.troubles.map(({ kind }) => kind)].filter(Boolean).join(", ")),
      h("small.moves", !q.trouble && `${rate(q.in)} in · ${rate(q.out)} out`),
    ],
    ready: [h("span", count(q.ready - q.blocked)), h("small", others.filter(Boolean).join(", "))],
    trend: spark.svg,
    in: rate(q.in),
    out: rate(q.out),
    leased: count(q.leased),
    consumers: q.origin === null && !("retained" in q) ? String(q.consumers) : "–",
    oldest_s: age(q.oldest_s),
    type: q.type || "–",
    policy: q.policy || "–",
  };
  return h(
    q.ready || q.leased || q.in ? "tr" : "tr.calm",
    { "data-key": href, onclick: ({ target }) => target.closest("a") || go(href) },
    COLUMNS.map(([key, , kind]) => h("td", { class: kind }, cells[key])),
  );
}

export function queuesPage(main) {
  let sort = "ready",
    down = true,
    view = Math.max(0, VIEWS.findIndex(([label]) => viewKey(label) === parameter("show")));
  let queues = [];
  let missing; // Number of queues that have not loaded yet.
  let matching = []; // The queues that match the filter, sorted.
  let shown = []; // Those of them that are drawn.
  let most = STEP; // rows
  let mostJobQueues = STEP;

  const totals = ["Ready and blocked", "In / s", "Out / s", "Need attention"].map((label) => ({
    label,
    value: h("b", "–"),
    more: h("small"),
  }));
  const filter = filterBox("Filter queues", () => {
    arrange();
    drawJobQueues();
  });
  const chips = VIEWS.map(([label], i) =>
    h(
      "button.chip",
      {
        type: "button",
        onclick: () => {
          view = i;
          setParameter("show", i > 0 && viewKey(label));
          arrange();
        },
      },
      label,
      " ",
      h("i"),
    ),
  );
  const heads = COLUMNS.map(([key, title, kind]) =>
    h(
      "th",
      { scope: "col", class: kind },
      key === "trend"
        ? title
        : h(
            "button",
            {
              type: "button",
              onclick: () => {
                down = sort === key ? !down : !TEXT_COLUMNS.includes(key);
                sort = key;
                arrange();
              },
            },
            title,
          ),
    ),
  );
  const body = h("tbody"),
    rest = h("p.none");
  const celery = h("button.chip", { type: "button", hidden: true, "aria-pressed": "false", onclick: flipCelery });
  const moreJobs = button("Show more", () => {
    mostJobQueues += STEP;
    drawJobQueues();
  });
  const noJobs = h("p.none"),
    jobs = jobQueueTable([noJobs, moreJobs]),
    search = h("label.search", filter, h("kbd", "/")),
    folded = h("details.broker", { hidden: true }, h("summary", "All queues, with their rates and messages"));
  const parts = [
    h(
      "section.tiles",
      { "aria-label": "All queues together" },
      totals.map((t) => h("div.card.tile", h("span", t.label), t.value, t.more)),
    ),
    h("div.tools", search, h("div.chips", { role: "group", "aria-label": "Show" }, chips, celery)),
    h("div.card.table", h("table", h("thead", h("tr", heads)), body), rest),
  ];
  main.append(
    h(
      "header.head",
      h("h1", "Queues"),
      canAny(["CreateQueue"]) &&
        h("div.actions", button("New queue", createQueue, "primary"), button("New stream", createStream)),
    ),
    ...jobs.elements,
    folded,
    ...parts,
  );

  function flipCelery() {
    celery.ariaPressed = String(celery.ariaPressed !== "true");
    arrange();
  }

  /** Once there are job queues, they come first. The table of all queues stays open only if it has others. */
  function drawJobQueues() {
    const found = queues.filter((q) => q.jobs);
    if (found.length || !missing) noteJobs(found.length > 0);
    if (folded.hidden && !found.length) return;
    if (folded.hidden) {
      const isTyping = document.activeElement === filter;
      jobs.elements[0].after(h("div.tools", search));
      folded.append(...parts);
      folded.hidden = false;
      folded.open = view > 0 || missing > 0 || queues.some((q) => !(q.jobs || q.failed_of || q.is_celerys));
      if (isTyping) filter.focus();
    }
    const sum = (state) => [state, found.reduce((total, q) => total + q.jobs[state], 0)],
      sums = Object.fromEntries(["waiting", "scheduled", "running", "retrying", "failed"].map(sum));
    const named = found.filter((q) => q.name.toLowerCase().includes(filter.value.toLowerCase()));
    named.sort((a, b) => b.jobs.waiting - a.jobs.waiting || b.jobs.failed - a.jobs.failed);
    setText(noJobs, named.length ? "" : "No job queue matches.");
    moreJobs.hidden = named.length <= mostJobQueues;
    const lacksFailed = found.some((q) => q.jobs.failed === null);
    jobs.draw({ jobs: sums, lacks_failed: lacksFailed }, named.slice(0, mostJobQueues));
  }

  function take({ queues: listed, total }) {
    queues = listed;
    missing = total - queues.length;
    if (!missing) drawTotals(queues);
    drawJobQueues();
    arrange();
  }

  function drawTotals(all) {
    // Reading removes nothing from a stream, so its publishes are no backlog.
    const drained = all.filter((q) => !("retained" in q));
    const sum = (key) => drained.reduce((total, q) => total + q[key], 0);
    const grown = drained.reduce((total, q) => total + q.ready - q.trend[0], 0),
      net = sum("in") - sum("out"),
      hasRates = all.some((q) => q.in !== null);
    const why = Map.groupBy(
      all.flatMap((q) => q.troubles),
      ({ kind }) => kind,
    );
    [
      [count(sum("ready")), `${signed(grown)} in the last minute`],
      hasRates ? [short(sum("in")), `to ${count(drained.filter((q) => q.in).length)} queues`] : ["–", ""],
      hasRates ? [short(sum("out")), net > sum("in") / 20 ? "consumers fall behind" : "consumers keep up"] : ["–", ""],
      [
        count(all.filter((q) => q.trouble).length),
        [...why].map(([what, some]) => `${what}: ${some.length}`).join(" · ") || "none",
      ],
    ].forEach(([value, more], i) => {
      setText(totals[i].value, value);
      setText(totals[i].more, more);
    });
    VIEWS.forEach(([, fits], i) => setText(chips[i].lastChild, count(all.filter(fits).length)));
  }

  /** Choose the queues to show, and their order. They come by virtual host and name, which remains the order among equals. */
  function arrange() {
    const words = filter.value.toLowerCase();
    matching = queues.filter((q) => VIEWS[view][1](q) && q.name.toLowerCase().includes(words));
    const own = matching.filter((q) => q.is_celerys).length;
    celery.hidden = !own || words !== "" || view > 0;
    setText(celery, `Celery's own ${count(own)}`);
    if (!celery.hidden && celery.ariaPressed !== "true") matching = matching.filter((q) => !q.is_celerys);
    const compare = TEXT_COLUMNS.includes(sort) ? (a, b) => a.localeCompare(b) : (a, b) => a - b;
    if (sort !== "name") matching.sort((a, b) => compare(a[sort], b[sort]) * (down ? -1 : 1));
    else if (down) matching.reverse();
    chips.forEach((chip, i) => chip.setAttribute("aria-pressed", String(i === view)));
    heads.forEach((head, i) => (head.ariaSort = COLUMNS[i][0] !== sort ? null : down ? "descending" : "ascending"));
    drawRows();
  }

  function drawRows() {
    shown = matching.slice(0, most);
    update(body, shown.map(drawRow));
    setText(rest, describeRest());
  }

  function describeRest() {
    if (missing) return `${count(missing)} more queues are loading.`;
    if (!shown.length) return "No queue matches.";
    return shown.length < matching.length ? `${count(shown.length)} of ${count(matching.length)}` : "";
  }

  function keys(event) {
    const isTyping = event.target === filter;
    if (!isTyping && !isCommand(event)) return;
    if (isTyping && event.key === "Escape") {
      filter.value = "";
      filter.dispatchEvent(new Event("input"));
      filter.blur();
    }
    const by = { ArrowDown: 1, ArrowUp: -1, ...(!isTyping && { j: 1, k: -1 }) }[event.key];
    if (!by) return;
    const links = [...main.querySelectorAll("td.name a")].filter((each) => each.checkVisibility()),
      here = links.indexOf(document.activeElement);
    event.preventDefault();
    links[Math.min(Math.max(here + by, 0), links.length - 1)]?.focus();
  }
  document.addEventListener("keydown", keys);
  const scrolled = new IntersectionObserver(
    ([{ isIntersecting }]) => {
      if (!isIntersecting || shown.length === matching.length) return;
      most += STEP;
      drawRows();
      scrolled.unobserve(rest); // Observing again reports at once whether the end is still in view.
      scrolled.observe(rest);
    },
    { rootMargin: "400px" },
  );
  scrolled.observe(rest);
  // All queues may take seconds. Until they are there, the page shows the first ones, which often are all.
  let stop = watch(
    () => (showsAll() ? fetchListing("queues") : fetchData("first-queues")),
    (some) => {
      take(some);
      if (!missing) return;
      stop();
      stop = watch(() => fetchData("queues"), take);
    },
  );
  return () => {
    stop();
    jobs.stop();
    scrolled.disconnect();
    document.removeEventListener("keydown", keys);
  };
}
