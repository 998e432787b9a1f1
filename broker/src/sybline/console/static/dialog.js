// The dialog for every change: its effect, its input fields, and the equivalent command.
import { namedVhost } from "./address.js";
import { superviseChanges } from "./api.js";
import { button, h, setText, visible } from "./dom.js";

const RESEND_MS = 240_000; // Members remember an idempotency key for five minutes.
const FIELD_PATH = /^(?:\w+(?:\[\d+\])?\.)+(\w+)(?= must be )/; // In an error, as in groups[0].options.rate_limit.
const UNKNOWN = "It is not known whether the change was made.";

/** The field for the name of a new object. */
export const NEW_NAME = { name: "name", label: "Name", required: true, isName: true };

/** Close the dialog, if one is open. */
export const closeDialog = () => document.querySelector("dialog")?.close();

/** Quote an argument for a shell where it needs that. */
function quote(text) {
  if (visible(text) !== text) return `$'${visible(text.replace(/['\\]/g, "\\$&"))}'`; // The shell reads the escapes.
  return /^[\w@%+=:,./-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;
}

/** Return a command line: command("queues purge", name, ["--yes", true], ["--count", 5]). */
export const command = (what, ...parts) => clusterCommand(what, ...parts, ["--vhost", namedVhost()]);

/** The same for a command that is not about one virtual host. */
export function clusterCommand(what, ...parts) {
  const words = parts.flatMap((part) => {
    if (!Array.isArray(part)) return [quote(String(part))];
    const [flag, value] = part;
    if (value === undefined || value === "" || value === false || value === null) return [];
    if (value === true) return [flag];
    return String(value).startsWith("-") ? [quote(`${flag}=${value}`)] : [flag, quote(String(value))];
  });
  return ["sybline", what, ...words].join(" ");
}

/** Return a JSON object as arguments of `command`: NAME=TEXT, or NAME:=JSON for other values. */
export function fieldFlags(flag, json) {
  let fields;
  try {
    fields = Object.entries(JSON.parse(json || "{}"));
  } catch {
    return [[flag, "NAME=TEXT"]]; // It is still being typed.
  }
  const write = (value) => (typeof value === "string" ? `=${value}` : `:=${JSON.stringify(value)}`);
  return fields.map(([name, value]) => [flag, name + write(value)]);
}

/** Return the names in a text, one per line. */
export const listed = (text) =>
  text
    .split("\n")
    .map((line) => line.trim())
    .filter(Boolean);

/** Return the names that a text adds to `before` (`more`) and removes from it (`less`). */
export function compare(before, text) {
  const names = listed(text),
    known = before.map((name) => name.trim());
  return {
    more: names.filter((name) => !known.includes(name)),
    less: before.filter((_, i) => !names.includes(known[i])),
  };
}

function drawInput({ name, required, placeholder, ...field }) {
  // Browsers ignore "off" on a password field, and would fill in the administrator's own password.
  const autocomplete = field.type === "password" ? "new-password" : "off";
  const settings = { name, required, placeholder, autocomplete, spellcheck: "false" };
  if (field.type === "textarea") return h("textarea", { ...settings, rows: 5 }, field.value);
  if (field.type === "list") return h("textarea", { ...settings, rows: 3 }, (field.value ?? []).join("\n"));
  if (field.options)
    return h(
      "select",
      settings,
      field.options.map(([value, label]) => h("option", { value, selected: value === field.value }, label)),
    );
  if (field.type === "checkbox") return h("input", { ...settings, type: "checkbox", checked: field.value });
  return h("input", { ...settings, type: field.type ?? "text", min: field.min, value: field.value ?? "" });
}

/** Send a change. While its response is lost, send it again under the same key whenever `wantsAgain(error)` says so. */
async function sendOnce(attempt, wantsAgain) {
  const headers = { "Syb-Idempotency-Key": crypto.getRandomValues(new Uint32Array(4)).join("-") },
    endsMs = Date.now() + RESEND_MS;
  for (;;) {
    try {
      return await attempt(headers);
    } catch (error) {
      const isLost = error.reason === "NOT_REPEATED";
      if (!isLost && error.status >= 400 && (error.status < 499 || error.status === 501)) throw error;
      headers["Syb-Repeated"] = "true";
      if (isLost || !(await wantsAgain(error)) || Date.now() > endsMs)
        throw Object.assign(new Error(`${UNKNOWN} Close this dialog, and check.`), { cause: error });
    }
  }
}

/**
 * Open a dialog, unless one is open. It is over once the broker has made a change, so `run` should need only one call.
 * fields: [{name, label, type, value, hint, placeholder, required, options, isName}]. Options are [[value, label]];
 * the type "list" is parsed by `listed`. A name must not begin or end with a space.
 * search: The filter that selects what is changed.
 * more: Further fields, which are folded away at first.
 * typed: A name that the user must type to confirm.
 * shown(values): Returns the equivalent command, or "" if there is none.
 * preview(values): Returns `{note, loss}`. If there is a loss, the user must submit the same values once more.
 * run(values, say): Performs the action, and returns what the broker did as text. A lost response does not reach it:
 * `call` returns once the user has asked again. Then `done` is called, and live.js refreshes the page.
 * say(progress) returns whether the dialog is still open, so that work in steps can stop when it is closed.
 */
export function ask({
  title,
  text = "",
  search = "",
  fields = [],
  more = [],
  typed = "",
  action,
  danger = false,
  shown,
  preview,
  run,
  done = () => {},
}) {
  if (document.querySelector("dialog[open]")) return;
  const problem = h("p.warn", { role: "alert" }),
    result = h("p", { role: "status" }),
    effect = h("p.effect"),
    line = h("code");
  let previewed, answer, hasChanged;
  const all = [...fields, ...more],
    inputs = all.map(drawInput),
    warnings = new Set();
  const labels = all.map((field, i) =>
    h(
      field.type === "checkbox" ? "label.check" : "label",
      h("span", field.label),
      inputs[i],
      field.hint && h("small", field.hint),
    ),
  );
  const proof = h("input", { autocomplete: "off", spellcheck: "false", "aria-label": `Type ${typed}` });
  const go = h(danger ? "button.danger" : "button.primary", action),
    close = button("Cancel");

  const values = () =>
    Object.fromEntries(inputs.map((input) => [input.name, input.type === "checkbox" ? input.checked : input.value]));
  function changed() {
    go.disabled = typed !== "" && visible(proof.value) !== visible(typed);
    if (shown) setText(line, shown(values()));
  }
  const showProblem = (...texts) => setText(problem, [...texts, ...warnings].join(" "));
  function say(progress) {
    setText(result, progress);
    return dialog.open;
  }

  function wantsAgain(error) {
    showProblem(error.message.replace(/\.?$/, "."), UNKNOWN, `Press ${action} again: it will not be made twice.`);
    go.disabled = false;
    go.focus();
    return dialog.open && new Promise((resolve) => (answer = resolve));
  }

  async function sendChange(attempt) {
    const response = await sendOnce(attempt, wantsAgain).catch((error) => {
      if (hasChanged) error.message = `Only a part of the change was made. ${error.message}`;
      hasChanged ||= Boolean(error.cause);
      throw error;
    });
    hasChanged = true;
    // A controller manages the object, and will undo the change.
    for (const each of response.managed_warnings ?? []) warnings.add(`Warning: ${each}.`);
    showProblem();
    return response;
  }

  async function perform(given) {
    const padded = all.find(({ name, isName }) => isName && given[name] !== given[name].trim());
    if (padded) throw new Error(`${padded.label} must not begin or end with a space.`);
    if (preview && previewed !== JSON.stringify(given)) {
      const { note = "", loss } = await preview(given);
      previewed = JSON.stringify(given);
      setText(effect, note);
      if (loss) throw new Error(`${loss} Press ${action} again to confirm.`);
    }
    if (!dialog.open) return;
    superviseChanges(sendChange);
    say(await run(given, say));
  }

  const labelOf = (_, name) => all.find((field) => field.name === name)?.label ?? "The value";

  function finish() {
    go.remove();
    setText(close, "Close");
    close.focus();
    dispatchEvent(new Event("changed"));
  }

  async function submit(event) {
    event.preventDefault();
    go.disabled = true;
    showProblem();
    if (locked.disabled) return answer?.(true);
    const focused = document.activeElement;
    locked.disabled = true;
    try {
      await perform(values());
      done();
      finish();
    } catch (error) {
      say("");
      showProblem(error.message.replace(FIELD_PATH, labelOf));
      if (hasChanged) return finish();
      go.disabled = locked.disabled = false;
      focused.focus();
    }
  }

  function onclose() {
    answer?.(false);
    dialog.remove();
  }
  const locked = h(
    "fieldset",
    labels.slice(0, fields.length),
    more.length > 0 && h("details", h("summary", "More options"), h("div", labels.slice(fields.length))),
    typed !== "" && h("label", h("span", "Type the name ", h("code", typed), " to confirm"), proof),
  );
  const dialog = h(
    "dialog.card",
    { onclose, "aria-labelledby": "dialog-title" },
    h(
      "form",
      { onsubmit: submit, oninput: changed },
      h("h2", { id: "dialog-title" }, title),
      text && h("p", text),
      search && h("p", "Filter: ", h("code", search)),
      locked,
      shown && h("p.command", h("span", "Equivalent command"), line),
      preview && effect,
      problem,
      result,
      h("div.actions", close, go),
    ),
  );
  // The second half of a double click must not confirm, or close, what the first half has brought up.
  go.onclick = ({ detail }) => detail < 2;
  close.onclick = ({ detail }) => detail < 2 && dialog.close();
  document.body.append(dialog);
  changed();
  dialog.showModal();
  (typed ? proof : (inputs[0] ?? go)).focus();
}
