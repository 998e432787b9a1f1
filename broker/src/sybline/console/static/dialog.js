// The dialog for every change: its effect, its input fields, and the equivalent command.
import { namedVhost } from "./address.js";
import { button, h, setText, visible } from "./dom.js";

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

/**
 * Open a dialog.
 * fields: [{name, label, type, value, hint, required, options}]. Options are [[value, label]]; the type "list" is
 * parsed by `listed`.
 * more: Further fields, which are folded away at first.
 * typed: A name that the user must type to confirm.
 * shown(values): Returns the equivalent command, or "" if there is none.
 * preview(values): Returns `{note, loss}`. If there is a loss, the user must submit the same values once more.
 * run(values, say): Performs the action and returns the result's text. Then `done` is called, and live.js refreshes the
 * page. say(progress) returns whether the dialog is still open, so that work in steps can stop when it is closed.
 */
export function ask({
  title,
  text = "",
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
  const problem = h("p.warn", { role: "alert" }),
    result = h("p", { role: "status" }),
    effect = h("p.effect"),
    line = h("code");
  let previewed;
  const inputs = [...fields, ...more].map((field) => {
    // Browsers ignore "off" on a password field, and would fill in the administrator's own password.
    const autocomplete = field.type === "password" ? "new-password" : "off";
    const settings = { name: field.name, required: field.required, autocomplete, spellcheck: "false" };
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
  });
  const labels = [...fields, ...more].map((field, i) =>
    h(
      field.type === "checkbox" ? "label.check" : "label",
      h("span", field.label),
      inputs[i],
      field.hint && h("small", field.hint),
    ),
  );
  const proof = h("input", { autocomplete: "off", spellcheck: "false", "aria-label": `Type ${typed}` });
  const go = h(danger ? "button.danger" : "button.primary", action),
    close = button("Cancel", () => dialog.close());

  const values = () =>
    Object.fromEntries(inputs.map((input) => [input.name, input.type === "checkbox" ? input.checked : input.value]));
  function changed() {
    go.disabled = typed !== "" && visible(proof.value) !== visible(typed);
    if (shown) setText(line, shown(values()));
  }
  async function submit(event) {
    event.preventDefault();
    go.disabled = true;
    setText(problem, "");
    const warnings = new Set(),
      warn = ({ detail }) => setText(problem, [...warnings.add(`Warning: ${detail}.`)].join(" "));
    addEventListener("managed", warn);
    try {
      if (preview && previewed !== JSON.stringify(values())) {
        const given = values(),
          { note = "", loss } = await preview(given);
        previewed = JSON.stringify(given);
        setText(effect, note);
        if (loss) throw new Error(`${loss} Press ${action} again to confirm.`);
      }
      setText(
        result,
        await run(values(), (progress) => {
          setText(result, progress);
          return dialog.open;
        }),
      );
      setText(close, "Close");
      go.hidden = true;
      close.focus();
      done();
      dispatchEvent(new Event("changed"));
    } catch (error) {
      setText(result, "");
      setText(problem, error.message);
      go.disabled = false;
    } finally {
      removeEventListener("managed", warn);
    }
  }
  const dialog = h(
    "dialog.card",
    { onclose: () => dialog.remove(), "aria-labelledby": "dialog-title" },
    h(
      "form",
      { onsubmit: submit, oninput: changed },
      h("h2", { id: "dialog-title" }, title),
      text && h("p", text),
      labels.slice(0, fields.length),
      more.length > 0 && h("details", h("summary", "More options"), h("div", labels.slice(fields.length))),
      typed && h("label", h("span", "Type the name ", h("code", typed), " to confirm"), proof),
      shown && h("p.command", h("span", "Equivalent command"), line),
      preview && effect,
      problem,
      result,
      h("div.actions", close, go),
    ),
  );
  document.body.append(dialog);
  changed();
  dialog.showModal();
  (typed ? proof : (inputs[0] ?? go)).focus();
}
