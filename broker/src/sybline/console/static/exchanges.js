// The exchanges page: each exchange and its bindings.
import { pathOf } from "./address.js";
import { call, can, canAny, listAll } from "./api.js";
import { ask, command } from "./dialog.js";
import { button, count, h, setText, table } from "./dom.js";
import { watch } from "./live.js";
import { traceForm } from "./trace.js";

const KINDS = ["direct", "fanout", "topic"];
const BINDINGS_SHOWN = 1000; // One page of the members' list.

const kindOf = (exchange) => exchange.kind.replace("EXCHANGE_KIND_", "").toLowerCase();

const describeKind = (exchange) =>
  [kindOf(exchange), exchange.auto_delete && "auto-delete", exchange.internal && "internal"].filter(Boolean).join(", ");

const bindingCommand = (verb, { exchange, routing_key, queue, destination_exchange }) =>
  command(`exchanges ${verb}`, exchange, routing_key, ["--queue", queue], ["--to-exchange", destination_exchange]);

function create() {
  ask({
    title: "New exchange",
    fields: [
      { name: "name", label: "Name", required: true },
      { name: "kind", label: "Kind", options: KINDS.map((kind) => [kind, kind]) },
      { name: "alternate", label: "Alternate exchange", hint: "gets the messages that match no binding" },
    ],
    action: "Create",
    shown: ({ name, kind, alternate }) =>
      command("exchanges create", name || "NAME", ["--kind", kind], ["--alternate", alternate]),
    async run({ name, kind, alternate }) {
      await call("Exchanges/CreateExchange", { name, kind: `EXCHANGE_KIND_${kind.toUpperCase()}`, alternate });
      return `${name} was created.`;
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
  });
}

function bind(exchange) {
  const read = (given) => ({
    exchange: exchange.name,
    routing_key: given.routing_key,
    [given.to]: given.destination,
  });
  const hints = { fanout: "a fanout exchange ignores it", topic: "* matches one word, and # any number of words" };
  ask({
    title: `Bind to ${exchange.name}`,
    fields: [
      {
        name: "to",
        label: "Destination",
        options: [
          ["queue", "a queue"],
          ["destination_exchange", "an exchange"],
        ],
      },
      { name: "destination", label: "Name", required: true },
      { name: "routing_key", label: "Routing key", hint: hints[kindOf(exchange)] },
    ],
    action: "Bind",
    shown: (given) => bindingCommand("bind", read({ ...given, destination: given.destination || "NAME" })),
    async run(given) {
      await call("Exchanges/Bind", read(given));
      return `${given.destination} is bound to ${exchange.name}.`;
    },
  });
}

function unbind(binding) {
  const destination = binding.queue || binding.destination_exchange;
  ask({
    title: `Unbind ${destination} from ${binding.exchange}`,
    text: "It no longer gets the messages that match this binding.",
    action: "Unbind",
    danger: true,
    shown: () => bindingCommand("unbind", binding),
    async run() {
      await call("Exchanges/Unbind", binding);
      return "The binding was removed.";
    },
  });
}

export const BINDING_COLUMNS = { Exchange: "", "Routing key": "name", Destination: "name", "": "" };

export const bindingRow = (binding) =>
  h(
    "tr",
    h("td", binding.exchange),
    h("td.name", binding.routing_key || "–"),
    h(
      "td.name",
      binding.queue
        ? h("a", { href: pathOf(binding.queue) }, binding.queue)
        : `exchange ${binding.destination_exchange}`,
    ),
    h(
      "td.do",
      can("DeleteRoutingKey", binding.queue || binding.destination_exchange) &&
        button("Unbind", () => unbind(binding), "danger"),
    ),
  );

const exchangeRow = (exchange) =>
  h(
    "tr",
    h("td.name", h("a", { href: `exchanges?name=${encodeURIComponent(exchange.name)}` }, exchange.name)),
    h("td", describeKind(exchange)),
    h("td.n", count(exchange.bindings)),
    h("td.wide", exchange.alternate || "–"),
    h(
      "td.do",
      canAny(["AddRoutingKey"]) && button("Bind", () => bind(exchange)),
      can("DeleteQueue", exchange.name) && button("Delete", () => remove(exchange), "danger"),
    ),
  );

/** Show all exchanges, and the bindings of the one that the address bar names, or else of all. */
export function exchangesPage(main) {
  const chosen = new URLSearchParams(location.search).get("name") ?? "";
  const exchanges = h("tbody"),
    bindings = h("tbody"),
    noExchanges = h("p.none"),
    rest = h("p.none");
  const tables = h(
    "div",
    h(
      "section.card.table",
      table({ Exchange: "name", Kind: "", Bindings: "n", Alternate: "wide", "": "" }, exchanges),
      noExchanges,
    ),
    h(
      "section.card.table",
      h(
        "header.head",
        h("h2", chosen ? `Bindings of ${chosen}` : "Bindings"),
        chosen && h("a", { href: "exchanges" }, "Show all"),
      ),
      table(BINDING_COLUMNS, bindings),
      rest,
    ),
  );
  main.append(
    h("header.head", h("h1", "Exchanges"), canAny(["CreateQueue"]) && button("New exchange", create, "primary")),
    traceForm(chosen),
    tables,
  );
  return watch(
    async () => ({
      listed: await listAll("Exchanges/ListExchanges", "exchanges"),
      page: await call("Exchanges/ListBindings", { exchange: chosen, page_size: BINDINGS_SHOWN }),
    }),
    ({ listed, page }) => {
      exchanges.replaceChildren(...listed.map(exchangeRow));
      bindings.replaceChildren(...page.bindings.map(bindingRow));
      setText(noExchanges, listed.length ? "" : "There are no named exchanges. Queues have their own routing keys.");
      const more = `Only the first ${count(BINDINGS_SHOWN)} are shown. "sybline exchanges bindings" lists all.`;
      setText(rest, page.next_page_token ? more : page.bindings.length ? "" : "There are no bindings.");
    },
    { still: tables },
  );
}
