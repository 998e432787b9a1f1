// What an opened row and a job's page show of a message: first the job, and then how it is stored.
import { bodyView } from "./body.js";
import { h, moment, pairs, visible } from "./dom.js";
import { explain, labelOf } from "./scan.js";

/** Return a state in a job's words. Messages without a job's name have none. */
export const describeState = ({ job, job_state: own, state }) => (job && own) || labelOf(state);

export const drawState = (state) => h("span.state", { "data-state": state }, state);

/** Return the failed attempts. The messages of a stream have none. */
export const countFailures = (message) => Number(message.failed_attempts ?? 0);

/** Draw the exception and the frames of a message or a run. */
export const drawError = ({ error, frames }, title) =>
  error !== "" &&
  h(
    "div.part",
    h("h2", title),
    h("p.error", error),
    frames.length > 0 && h("pre", visible(frames.map((each) => `at ${each}`).join("\n"))),
  );

const drawRunning = ({ worker, since_ms: sinceMs, stop_command: command, stop_advice: advice }) =>
  h(
    "div.part",
    h("h2", "Where it runs"),
    h(
      "dl.pairs",
      pairs([
        ["Worker", worker || "(no name)"],
        ["Since", moment(sinceMs)],
      ]),
    ),
    h("p.command", h("span", "To stop it"), h("code", command)),
    h("p.soft", advice),
  );

const describeDeath = ({ queue, reason, count: times, at_ms: atMs }) =>
  `${queue}: ${explain(reason)}, ${times > 1 ? `${times} times, last ` : ""}at ${moment(atMs)}`;

function drawEnvelope(queue, message) {
  const { text, note, buttons } = bodyView(queue, message),
    letter = message.dead_letter,
    deaths = letter?.deaths.map((death) => h("dd", describeDeath(death))) ?? [],
    headers = Object.entries({ ...message.headers?.texts, ...message.headers?.data }).sort();
  const delivery = [
    ["Message state", message.job && labelOf(message.state)],
    ["Expires", moment(message.expires_at_ms)],
    ["Priority", message.priority > 0 && String(message.priority)],
    ["Exchange", message.destination?.exchange],
    ["Routing key", message.destination?.routing_key],
  ];
  const facts = h("div.facts", h("span", "id ", h("code", message.id), note), h("span", buttons));
  return [
    h("dl.pairs", pairs(delivery)),
    letter && h("p", `From ${letter.queue}: ${explain(letter.reason)}. Failed attempts: ${countFailures(message)}.`),
    deaths.length > 0 && h("dl.pairs", h("div", h("dt", "Deaths"), deaths)),
    headers.length > 0 && h("p", headers.map(([key, value]) => `${key}: ${value}`).join(" · ")),
    h("div", { "data-fixed": `${message.id} in ${queue.name}` }, facts, text),
  ];
}

/** Draw a message of a queue {name, vhost}. The envelope is folded away if the call can stand for it. */
export function drawMessage(queue, message, actions) {
  const hasFailed = message.job_state === "failed",
    envelope = drawEnvelope(queue, message);
  const facts = [
    ["State", drawState(describeState(message))],
    [message.job ? "Tenant" : "Group", message.group],
    ["Failed attempts", message.job && countFailures(message) > 0 && String(countFailures(message))],
    [hasFailed ? "Failed" : "Queued", message.job && moment(message.at_ms)],
    ["Due", moment(message.ready_at_ms)],
    ["Job", message.job],
    ["Job id", message.job_id],
  ];
  return [
    h("dl.pairs", pairs(facts)),
    message.running && drawRunning(message.running),
    drawError(message, hasFailed ? "Why it failed" : "Last error"),
    h("div.actions.part", actions),
    ...(message.call ? [h("details", h("summary", "Headers and envelope"), envelope)] : envelope),
  ];
}
