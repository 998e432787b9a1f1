// The exchanges page: all exchanges with their rates.
import { pathOfExchange } from "./address.js";
import { call, canAny, listInVhosts, vhostOf } from "./api.js";
import { kindOf } from "./bindings.js";
import { ask, command, NEW_NAME } from "./dialog.js";
import { button, count, filterBox, h, rate, setText, table } from "./dom.js";
import { update, watch } from "./live.js";
import { traceForm } from "./trace.js";
import { defaultVhostNote } from "./vhosts.js";

const KINDS = ["direct", "fanout", "topic", "headers", "consistent_hash"];
const HASH_PROPERTIES = ["message_id", "correlation_id", "timestamp"];
const COLUMNS = { Exchange: "name", Kind: "", Bindings: "n wide", "Routed / s": "n", "Unroutable / s": "n wide" };
const SHOWN_MAX = 200;

export const describeKind = (exchange) =>
  [kindOf(exchange), exchange.auto_delete && "auto-delete", exchange.internal && "internal"].filter(Boolean).join(", ");

function create() {
  const hint = "for a consistent-hash exchange, instead of the routing key";
  ask({
    title: "New exchange",
    fields: [
      NEW_NAME,
      { name: "kind", label: "Kind", options: KINDS.map((kind) => [kind, kind]) },
      { name: "alternate", label: "Alternate exchange", hint: "gets the messages that match no binding" },
    ],
    more: [
      { name: "hash_header", label: "Header to hash", hint },
      {
        name: "hash_property",
        label: "Property to hash",
        hint,
        options: [["", "none"], ...HASH_PROPERTIES.map((each) => [each, each])],
      },
    ],
    action: "Create",
    shown: (given) =>
      command(
        "exchanges create",
        given.name || "NAME",
        ["--kind", given.kind],
        ["--alternate", given.alternate],
        ["--hash-header", given.hash_header],
        ["--hash-property", given.hash_property],
      ),
    async run(given) {
      const kind = `EXCHANGE_KIND_${given.kind.toUpperCase()}`;
      const { unchanged } = await call("Exchanges/CreateExchange", { ...given, kind });
      return unchanged ? `${given.name} exists already. Nothing was changed.` : `${given.name} was created.`;
    },
  });
}

const drawRow = (exchange) =>
  h(
    "tr",
    { "data-key": pathOfExchange(exchange.name, exchange.vhost) },
    h(
      "td.name",
      h("a", { href: pathOfExchange(exchange.name, exchange.vhost), title: exchange.name }, exchange.name),
      h("small.in", vhostOf(exchange)),
    ),
    h("td", describeKind(exchange)),
    h("td.n.wide", count(exchange.bindings)),
    h("td.n", rate(exchange.rates?.routed ?? null)),
    h("td.n.wide", h(exchange.rates?.unroutable ? "span.warn" : "span", rate(exchange.rates?.unroutable ?? null))),
  );

async function listExchanges(prefix) {
  let matching = 0;
  const found = await listInVhosts(async (vhost) => {
    const page = await call("Exchanges/ListExchanges", { prefix, page_size: SHOWN_MAX, with_rates: true }, vhost);
    matching += page.total;
    return page.exchanges;
  });
  return { exchanges: found.slice(0, SHOWN_MAX), matching, total: found.length };
}

export function exchangesPage(main) {
  const rows = h("tbody"),
    rest = h("p.none");
  const filter = filterBox("Filter exchanges", () => dispatchEvent(new Event("changed")), "Name begins with");
  main.append(
    h("header.head", h("h1", "Exchanges"), canAny(["CreateQueue"]) && button("New exchange", create, "primary")),
    defaultVhostNote("New exchanges and traces use"),
    traceForm(""),
    h("div.tools", h("label.search", filter, h("kbd", "/"))),
    h("section.card.table", table(COLUMNS, rows), rest),
  );
  return watch(
    () => listExchanges(filter.value),
    ({ exchanges, matching: total }) => {
      update(rows, exchanges.map(drawRow));
      const part = `Showing ${count(SHOWN_MAX)} of ${count(total)}. Use the filter to find others.`;
      const none = filter.value
        ? "No exchange matches."
        : "There are no named exchanges. Queues have their own routing keys.";
      setText(rest, total > SHOWN_MAX ? part : total ? "" : none);
    },
  );
}
