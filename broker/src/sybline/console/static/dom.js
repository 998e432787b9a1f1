// Builds elements without HTML strings. External text always becomes a text node, so it cannot inject markup.
import { parameter, setParameter } from "./address.js";
import { inWords } from "./words.js";

const SVG = "http://www.w3.org/2000/svg";

/** Return a text with its bidirectional controls as escapes. Otherwise one name could be made to look like another. */
export const visible = (text) =>
  text.replace(/\p{Bidi_Control}/gu, (control) => `\\u${control.charCodeAt(0).toString(16).padStart(4, "0")}`);

/** Return a text as an element shows it. What the user edits, and whole bodies, stay as they are. */
const shownIn = (element, text) => (["TEXTAREA", "PRE"].includes(element.tagName) ? text : visible(text));

/** Make an element: h("a.big", {href: "./", onclick}, "text", child, …). The attributes may be left out. */
export const h = (what, ...parts) => make((tag) => document.createElement(tag), what, parts);

/** The same for SVG. */
export const s = (what, ...parts) => make((tag) => document.createElementNS(SVG, tag), what, parts);

function make(create, what, parts) {
  const [tag, ...classes] = what.split("."),
    element = create(tag);
  const hasAttributes = parts[0]?.constructor === Object;
  if (classes.length) element.classList.add(...classes);
  for (const [name, value] of Object.entries(hasAttributes ? parts[0] : {})) {
    if (value === undefined || value === false) continue;
    if (name === "onclick") element.onclick = value; // Unlike a listener, `update` can pass it on.
    else if (name.startsWith("on")) element.addEventListener(name.slice(2), value);
    else if (name === "title") element.title = visible(value);
    else element.setAttribute(name, value === true ? "" : value);
  }
  return put(element, hasAttributes ? parts.slice(1) : parts);
}

/** Replace an element's children. Lists are flattened; false, null and undefined are skipped. */
export function put(element, ...children) {
  element.replaceChildren(
    ...children
      .flat(2)
      .filter((child) => child !== undefined && child !== null && child !== false && child !== "")
      .map((child) => (typeof child === "string" ? shownIn(element, child) : child)),
  );
  return element;
}

/** Make a button; `kind` is its class. */
export const button = (label, onclick, kind) => h("button", { type: "button", class: kind, onclick }, label);

/** Make the input that filters a list. The address holds its text. */
export function filterBox(label, onChange, placeholder = label) {
  const settings = { type: "search", placeholder, "aria-label": label, autocomplete: "off", spellcheck: "false" };
  function oninput({ target }) {
    setParameter("filter", target.value);
    onChange();
  }
  return h("input", { ...settings, value: parameter("filter") ?? "", oninput });
}

/** Make a table with these columns: their titles and classes. A column without a title has buttons. */
export function table(columns, rows, kind = "table") {
  const heads = Object.entries(columns).map(([title, style]) =>
    title ? h("th", { scope: "col", class: style }, title) : h("td"),
  );
  return h(kind, h("thead", h("tr", heads)), rows);
}

/** Make the children of a `dl.pairs` from [label, text, tooltip]. Those without a text are left out. */
export const pairs = (rows) =>
  rows.filter(([, text]) => text).map(([label, text, title]) => h("div", { title }, h("dt", label), h("dd", text)));

/** Set a node's text only if it differs, so that unchanged rows cause no layout. */
export function setText(node, text) {
  const shown = shownIn(node, text ?? "");
  if (node.textContent !== shown) node.textContent = shown;
}

const hasMouse = matchMedia("(hover: hover)"); // On a touch screen, ":hover" sticks after a tap.

/** Return whether a pointer or the keyboard is in an element. */
export const isUsed = (element) =>
  (hasMouse.matches && element.matches(":hover")) || element.querySelector(":focus-visible") !== null;

/** Return whether a key press is a shortcut: without modifiers, and outside of input fields. */
export const isCommand = (event) =>
  !event.metaKey && !event.ctrlKey && !event.altKey && !event.target.closest("input, textarea, select, dialog");

const whole = new Intl.NumberFormat("en");
const compact = new Intl.NumberFormat("en", { notation: "compact", maximumFractionDigits: 1 });

export const count = (n) => whole.format(Math.round(n));
export const messages = (n) => `${count(n)} ${inWords(Number(n) === 1 ? "message" : "messages")}`;
export const short = (n) => (n < 10000 ? whole.format(Math.round(n)) : compact.format(n));
export const rate = (n) => (n === null ? "–" : n === 0 ? "0" : n < 10 ? n.toFixed(1) : short(n));

/** Format a size as the command line does. */
export function bytes(n) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"],
    power = units.findLastIndex((_, at) => n >= 1024 ** at);
  return power > 0 ? `${(n / 1024 ** power).toFixed(1)} ${units[power]}` : `${n} B`;
}

export function age(seconds) {
  if (seconds < 1) return "–";
  if (seconds < 60) return `${Math.round(seconds)} s`;
  if (seconds < 3600) return `${Math.round(seconds / 60)} min`;
  return seconds < 86400 ? `${Math.round(seconds / 3600)} h` : `${Math.round(seconds / 86400)} d`;
}

/** Format a run time, for which `age` is too coarse. */
export function duration(ms) {
  if (ms < 1000) return `${Math.round(ms)} ms`;
  if (ms < 60_000) return `${(ms / 1000).toFixed(1)} s`;
  return ms < 7_200_000 ? `${(ms / 60_000).toFixed(1)} min` : `${(ms / 3_600_000).toFixed(1)} h`;
}

/** Return the local time of day of a Unix time in milliseconds. */
export const clock = (ms) => new Date(ms).toLocaleTimeString();

/** Return a Unix time in milliseconds as local time, and how far from now it is; "" for 0. */
export function moment(ms) {
  if (!Number(ms)) return "";
  const aheadS = (Number(ms) - Date.now()) / 1000,
    distance = aheadS >= 1 ? ` (in ${age(aheadS)})` : aheadS <= -1 ? ` (${age(-aheadS)} ago)` : "";
  return new Date(Number(ms)).toLocaleString() + distance;
}

const ICONS = {
  overview: "M4 13h6V4H4zM14 20h6V4h-6zM4 20h6v-4H4z",
  queues: "M4 6h16M4 12h16M4 18h10",
  jobs: "M5 20v-7M12 20V4M19 20V9",
  search: "M11 4a7 7 0 1 0 0 14 7 7 0 0 0 0-14zM16 16l5 5",
  exchanges: "M3 12h17M9 12l5-7h6M9 12l5 7h6",
  "dead-letters": "M9 14l-4-4 4-4M5 10h9a5 5 0 0 1 0 10h-3",
  members: "M4 5h16v5H4zM4 14h16v5H4zM8 7.5h.01M8 16.5h.01",
  users: "M12 11a4 4 0 1 0 0-8 4 4 0 0 0 0 8zM4 21a8 8 0 0 1 16 0",
  sessions: "M12 5v10M8 11l4 4 4-4M5 19h14",
  connections: "M9 3v5M15 3v5M6 8h12v3a6 6 0 0 1-12 0zM12 17v4",
  policies: "M4 7h9M17 7h3M15 5v4M4 17h3M11 17h9M9 15v4",
  schedules: "M12 3a9 9 0 1 0 0 18 9 9 0 0 0 0-18zM12 7v5l3 2",
  vhosts: "M12 3l9 5-9 5-9-5zM3 13l9 5 9-5",
  leave: "M15 4h4v16h-4M4 12h10M10 8l4 4-4 4",
  theme: "M12 3a9 9 0 1 0 9 9 7 7 0 0 1-9-9z",
  back: "M15 5l-7 7 7 7",
  copy: "M9 9h11v11H9zM5 15H4V4h11v1",
};

export function icon(name) {
  return s("svg.icon", { viewBox: "0 0 24 24", "aria-hidden": "true" }, s("path", { d: ICONS[name] }));
}
