// The bindings of an exchange or a queue: their table, and the dialogs that add and remove one.
import { pathOf, pathOfExchange } from "./address.js";
import { call, can, loadVerdicts } from "./api.js";
import { ask, command, fieldFlags } from "./dialog.js";
import { button, count, h, setText, table } from "./dom.js";
import { update } from "./live.js";

const COLUMNS = { Exchange: "", "Routing key": "", Arguments: "", Destination: "", "": "" };
const KEY_FIELDS = {
  fanout: { hint: "a fanout exchange ignores it" },
  topic: { hint: "* matches one word, and # any number of words" },
  headers: { hint: "a headers exchange ignores it" },
  consistent_hash: { label: "Weight", type: "number", min: 1, value: 1, hint: "its share of the messages" },
};
const ARGUMENTS_FIELD = {
  name: "arguments",
  label: "Arguments",
  type: "textarea",
  hint: 'JSON with the headers to match, such as {"x-match": "any", "region": "eu"}; by default, all must match',
};

/** Return the kind of an exchange as the command line spells it. */
export const kindOf = (exchange) => exchange.kind.replace("EXCHANGE_KIND_", "").toLowerCase();

const bindingCommand = (verb, binding) =>
  command(
    `exchanges ${verb}`,
    binding.exchange,
    binding.routing_key,
    ["--queue", binding.queue],
    ["--to-exchange", binding.destination_exchange],
    ...fieldFlags("--argument", binding.arguments),
  );

/** Open the dialog for a new binding to an exchange. */
export function bind(exchange) {
  const kind = kindOf(exchange);
  const read = (given) => ({
    exchange: exchange.name,
    routing_key: given.routing_key,
    arguments: given.arguments?.trim() ?? "",
    [given.to]: given.destination,
  });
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
      { name: "routing_key", label: "Routing key", ...KEY_FIELDS[kind] },
      ...(kind === "headers" ? [ARGUMENTS_FIELD] : []),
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

const toUnbind = (binding) => [
  "DeleteRoutingKey",
  `${binding.exchange}/${binding.routing_key}`,
  binding.queue || binding.destination_exchange,
];

const drawRow = (binding) =>
  h(
    "tr",
    { "data-key": JSON.stringify(binding) },
    h("td.text", h("a", { href: pathOfExchange(binding.exchange) }, binding.exchange)),
    h("td.text", binding.routing_key || "–"),
    h("td.text", binding.arguments ? h("code", binding.arguments) : "–"),
    h(
      "td.text",
      binding.queue
        ? h("a", { href: pathOf(binding.queue) }, binding.queue)
        : h("a", { href: pathOfExchange(binding.destination_exchange) }, `exchange ${binding.destination_exchange}`),
    ),
    h("td.do", can(...toUnbind(binding)) && button("Unbind", () => unbind(binding), "danger")),
  );

/**
 * Return the table of the first `shownMax` bindings that `filter` selects, a ListBindingsRequest. Pass the result of
 * `load` to `draw`. Without bindings, the table says `none`, or else is hidden.
 */
export function bindingTable(filter, shownMax, none = "") {
  const rows = h("tbody"),
    rest = h("p.none"),
    more = `Only the first ${count(shownMax)} are shown. "sybline exchanges bindings" lists all.`;
  const section = h(
    "section.card.table.dense",
    { hidden: true, "aria-label": "Bindings" },
    h("header.head", h("h2", "Bindings")),
    table(COLUMNS, rows, "table.stacked"),
    rest,
  );
  return {
    section,
    // An error must not hide the rest of the page.
    async load() {
      const failed = ({ message }) => ({ bindings: [], error: message });
      const page = await call("Exchanges/ListBindings", { ...filter, page_size: shownMax }).catch(failed);
      await loadVerdicts(page.bindings.map(toUnbind));
      return page;
    },
    draw(page) {
      update(rows, page.bindings.map(drawRow));
      setText(rest, page.error ?? (page.next_page_token ? more : page.bindings.length ? "" : none));
      section.hidden = !page.bindings.length && !rest.textContent;
    },
  };
}
