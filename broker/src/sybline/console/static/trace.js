// "Where would this message go?": the route of a message, which is not published.
import { pathOf } from "./address.js";
import { call } from "./api.js";
import { command, fieldFlags } from "./dialog.js";
import { h, put, setText } from "./dom.js";

const drawName = ({ name, is_queue: isQueue }) =>
  isQueue
    ? h("a.queue", { href: pathOf(name) }, `queue ${name}`)
    : h("b", name ? `exchange ${name}` : "default exchange");

/** Return the hops, which come depth first, as nested lists. */
function drawTree(hops) {
  const lists = [h("ul")];
  for (const hop of hops) {
    const children = h("ul");
    lists[hop.depth].append(h("li", h("div", h("span", hop.via), drawName(hop), h("span.warn", hop.remark)), children));
    lists[hop.depth + 1] = children;
  }
  return lists[0];
}

/** Return the form, which starts with the name of an exchange. */
export function traceForm(name) {
  const exchange = h("input", { value: name, placeholder: "default exchange", "aria-label": "Exchange to trace" }),
    key = h("input", { placeholder: "routing key", "aria-label": "Key to trace" }),
    headers = h("input", { placeholder: 'headers: {"region": "eu"}', "aria-label": "Headers to trace, as JSON" }),
    verdict = h("p", { role: "status" }),
    route = h("div.route");

  async function trace(event) {
    event.preventDefault();
    const request = { exchange: exchange.value, routing_key: key.value, headers: headers.value.trim() };
    try {
      const response = await call("Exchanges/TraceRoute", request);
      const flags = fieldFlags("--header", request.headers),
        line = command("exchanges trace", request.exchange, request.routing_key, ...flags);
      setText(verdict, `${response.summary[0].toUpperCase()}${response.summary.slice(1)}.`);
      put(route, drawTree(response.hops), h("p.command", h("code", line)));
    } catch (error) {
      setText(verdict, error.message);
      put(route);
    }
  }
  const question = h("span", "Where would this message go?");
  const inputs = [exchange, key, headers];
  return h("form.card.question", { onsubmit: trace }, question, inputs, h("button", "Trace"), verdict, route);
}
