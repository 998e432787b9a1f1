// One queue: its numbers, its last minutes, its messages, and what can be done to it.
import { actionsOf } from "./actions.js";
import { can, look } from "./api.js";
import { depthChart, flowChart } from "./chart.js";
import { age, button, bytes, count, h, icon, messages, put, rate, setText } from "./dom.js";
import { watch } from "./live.js";
import { messageTable } from "./messages.js";
import { consumerTable } from "./queue_consumers.js";

const FACTS = {
  Ready: (shown) => count(shown.ready),
  Leased: (shown) => count(shown.leased),
  "In / s": (shown) => rate(shown.in),
  "Out / s": (shown) => rate(shown.out),
  Size: (_, { counts }) => bytes(Number(counts.bytes)),
  Rejected: (_, { totals }) => count(Object.values(totals.refused).reduce((sum, each) => sum + Number(each), 0)),
  Oldest: (shown) => age(shown.oldest_s),
  "Oldest unacked": (_, { counts }) => age(Number(counts.oldest_unacked_ms) / 1000),
};

/** Say how a queue is set up, and how many messages are neither ready nor leased. */
function describe({ limits, routing_keys: keys, dead_letter_queue: letters, counts }) {
  const last = `${letters ? `go to ${letters}` : "are deleted"} at attempt ${limits.deliveries}`;
  return [
    `Holds ${count(Number(limits.messages))} messages${Number(limits.bytes) ? ` and ${bytes(Number(limits.bytes))}` : ""} at most`,
    `failed ones ${limits.deliveries ? last : "come back"}`,
    `routing keys: ${keys.join(", ") || "none"}`,
    Number(counts.delayed) && `${messages(counts.delayed)} come back after a delay`,
    Number(counts.waiting) && `${messages(counts.waiting)} wait for room in ${letters}`,
  ]
    .filter(Boolean)
    .join(" · ");
}

export function queuePage(main, name) {
  const facts = Object.keys(FACTS).map((label) => [label, h("b", "–")]);
  const depth = depthChart("Ready messages"),
    flow = flowChart(),
    waiting = messageTable(name),
    consumers = consumerTable();
  const settings = h("p.soft"),
    troubles = h("ul.card.troubles", { "aria-label": "Needs attention" }),
    actions = h("div.actions");
  let queue, origin;
  const act = actionsOf(name, () => ({ ...queue, origin }), waiting.begin);

  function drawActions() {
    const isOrdinary = origin === null;
    put(
      actions,
      !isOrdinary && can("RedriveQueue", name) && button("Move back", act.back, "primary"),
      queue.routing_keys.some((key) => can("SubmitMessage", key)) && button("Publish", act.publish, "primary"),
      can("CreateQueue") && button("Limits", act.limits),
      isOrdinary && can("AddRoutingKey") && can("DeleteRoutingKey") && button("Routing keys", act.keys),
      can("ManageQueueAccess") && button("Access", act.access),
      can("PurgeQueue", name) && button("Purge", act.purge, "danger"),
      !origin && can("DeleteQueue") && button("Delete", act.remove, "danger"),
    );
  }
  main.append(
    h("a.up", { href: "queues" }, icon("back"), "Queues"),
    h("header.head", h("h1", { title: name }, name), actions),
    settings,
    troubles,
    h(
      "dl.card.facts-row",
      facts.map(([label, value]) => h("div", h("dt", label), h("dd", value))),
    ),
    h("div.charts", depth.figure, flow.figure),
    consumers.section,
    waiting.section,
  );
  return watch(
    () => look(`queue?name=${encodeURIComponent(name)}`),
    (data) => {
      const isFirst = !queue;
      ({ queue } = data);
      ({ origin } = data.shown);
      if (isFirst) drawActions();
      setText(settings, describe(queue));
      facts.forEach(([label, value]) => setText(value, FACTS[label](data.shown, queue)));
      put(
        troubles,
        data.shown.troubles.map(({ kind, text }) => h("li", h("span.warn", kind), text)),
      );
      consumers.draw(queue);
      depth.draw([data.ready]);
      flow.draw([data.ins, data.outs]);
    },
  );
}
