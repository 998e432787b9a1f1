// The page of one exchange: its rates, its bindings, and a test publish.
import { go, link, pathOf } from "./address.js";
import { call, can, canAny, encodeBody } from "./api.js";
import { bind, bindingTable } from "./bindings.js";
import { polledChart } from "./chart.js";
import { ask, command, listed } from "./dialog.js";
import { button, count, h, icon, pairs, put } from "./dom.js";
import { describeKind } from "./exchanges.js";
import { sayIfMissing, update, watch } from "./live.js";
import { traceForm } from "./trace.js";

const BINDINGS_SHOWN = 1000; // One page of the members' list.

function readHeader(line) {
  const at = line.indexOf("=");
  if (at < 1) throw new Error(`A header must be NAME=VALUE, not ${line}.`);
  return [line.slice(0, at), line.slice(at + 1)];
}

function publish(exchange) {
  ask({
    title: `Publish to ${exchange}`,
    text: "This is a real message: the consumers of every queue that it reaches will receive it.",
    fields: [
      { name: "key", label: "Routing key" },
      { name: "headers", label: "Headers", type: "list", hint: "NAME=VALUE, one per line; the values are text" },
      { name: "body", label: "Body", type: "textarea" },
    ],
    action: "Publish",
    shown: ({ key, headers, body }) =>
      listed(headers).length ? "" : command("publish", key, body, ["--exchange", exchange]), // It has no headers.
    async run({ key, headers, body }) {
      const { skipped_queues: skipped, duplicate_in: duplicates = [] } = await call("Messaging/PublishMessage", {
        exchange,
        routing_key: key,
        headers: { texts: Object.fromEntries(listed(headers).map(readHeader)) },
        body: encodeBody(body),
      });
      if (duplicates.length) return `Dropped as a duplicate by: ${duplicates.join(", ")}.`;
      return skipped.length ? `Skipped by full queues: ${skipped.join(", ")}.` : "Stored on a majority of members.";
    },
  });
}

function remove({ name, bindings }) {
  ask({
    title: `Delete exchange ${name}`,
    text: `Its bindings (${count(bindings)}) are removed, and publishes to it fail. Queues keep their messages.`,
    typed: name,
    action: "Delete",
    danger: true,
    shown: () => command("exchanges delete", name),
    async run() {
      await call("Exchanges/DeleteExchange", { name });
      return `${name} was deleted.`;
    },
    done: () => go(link("exchanges")),
  });
}

const describe = (exchange) => [
  ["Kind", describeKind(exchange)],
  ["Bindings", count(exchange.bindings)],
  ["Delayed messages", exchange.delayed && count(Number(exchange.messages_delayed))],
  ["They wait in", exchange.holding_queue && h("a", { href: pathOf(exchange.holding_queue) }, "its queue")],
  ["Hashed header", exchange.hash_header],
  ["Hashed property", exchange.hash_property],
  ["Alternate", exchange.alternate || (exchange.effective_alternate && `${exchange.effective_alternate} (by policy)`)],
  ["Policy", exchange.policy],
];

export function exchangePage(main, name) {
  const actions = h("div.actions"),
    settings = h("dl.card.pairs", { "aria-label": "Settings" }),
    rates = polledChart("Published per second", "routed", "unroutable"),
    bindings = bindingTable({ exchange: name }, BINDINGS_SHOWN, "There are no bindings.");
  const place = main.appendChild(h("div"));
  let exchange;
  place.append(
    h("a.up", { href: link("exchanges") }, icon("back"), "Exchanges"),
    h("header.head", h("h1", { title: name }, name), actions),
    settings,
    h("div.charts.single", rates.figure),
    traceForm(name),
    bindings.section,
  );

  const drawActions = () =>
    put(
      actions,
      !exchange.internal && canAny(["SubmitBatchedMessages"]) && button("Publish", () => publish(name), "primary"),
      canAny(["AddRoutingKey"]) && button("Bind", () => bind(exchange)),
      can("DeleteQueue", name) && button("Delete", () => remove(exchange), "danger"),
    );

  return watch(
    () => Promise.all([call("Exchanges/GetExchange", { name, with_rates: true }), bindings.load()]),
    ([response, bound]) => {
      const isFirst = !exchange;
      ({ exchange } = response);
      if (isFirst) drawActions();
      update(settings, pairs(describe(exchange)));
      if (exchange.rates) rates.add([exchange.rates.routed, exchange.rates.unroutable]);
      bindings.draw(bound);
    },
    { failed: sayIfMissing(place, `Exchange ${name}`) },
  );
}
