// The body of a message: shown as text, and loaded in full to show, copy or download it.
import { call } from "./api.js";
import { button, count, h, icon, setText } from "./dom.js";

const SHOWN_BYTES_MAX = 2_000_000; // Laying out more text freezes the page.
const KEEP_DOWNLOAD_MS = 60_000;

/** Return the bytes that base64 stands for. */
export const fromBase64 = (base64) => Uint8Array.from(atob(base64), (character) => character.charCodeAt(0));

/** Return a body as text, or as base64 if it is not UTF-8. `isCut`: it may end in half a character. */
export function decode(bytes, isCut) {
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes, { stream: isCut });
  } catch {
    return `base64:${btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""))}`;
  }
}

/** Indent JSON without reading it: parsed numbers would lose digits. Anything else stays as it came. */
function pretty(text) {
  try {
    JSON.parse(text);
  } catch {
    return text;
  }
  const tokens = text.match(/"(?:[^"\\]|\\.)*"|[{}[\]:,]|[^\s{}[\]:,"]+/g);
  let depth = 0,
    out = "";
  const line = () => `\n${"  ".repeat(depth)}`;
  tokens.forEach((token, i) => {
    if ("}]".includes(token)) {
      depth--;
      if (!"{[".includes(tokens[i - 1])) out += line();
    }
    out += token;
    if ("{[".includes(token)) {
      depth++;
      if (!"}]".includes(tokens[i + 1])) out += line();
    }
    if (token === ",") out += line();
    if (token === ":") out += " ";
  });
  return out;
}

/** Return all bytes of a body, which come in chunks of up to 2 MiB. */
async function loadBody({ name, vhost }, { id, size }) {
  const bytes = new Uint8Array(size);
  for (let offset = 0; offset < size; ) {
    const { messages } = await call("Queues/PeekMessages", { name, id, body_offset: offset, page_size: 1 }, vhost);
    const [found] = messages;
    if (!found?.body) throw new Error("The message has left the queue.");
    const chunk = fromBase64(found.body);
    bytes.set(chunk, offset);
    offset += chunk.length;
  }
  return bytes;
}

/** Put a text on the clipboard. Pages served by plain HTTP have no `navigator.clipboard`. */
async function copyText(text) {
  if (navigator.clipboard) return navigator.clipboard.writeText(text);
  const fill = (event) => {
    event.clipboardData.setData("text/plain", text);
    event.preventDefault();
  };
  document.addEventListener("copy", fill);
  const isCopied = document.execCommand("copy");
  document.removeEventListener("copy", fill);
  if (!isCopied) throw new Error("The browser did not allow copying. Try again, or download the body.");
}

function download(bytes, name) {
  const href = URL.createObjectURL(new Blob([bytes], { type: "application/octet-stream" }));
  h("a", { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), KEEP_DOWNLOAD_MS);
}

/**
 * Return the elements for the body of a peeked message: its `text`, a `note` on what is missing, and `buttons`.
 * `queue` is {name, vhost}.
 */
export function bodyView(queue, message) {
  let bytes = fromBase64(message.body);
  const text = h("pre", { tabindex: "0" }),
    note = h("span"),
    problem = h("p.warn", { role: "alert" }),
    copyLabel = h("span", "Copy");

  function draw() {
    const isCut = bytes.length < message.size;
    setText(text, pretty(decode(bytes, isCut)));
    setText(note, isCut ? ` · the first ${count(bytes.length)} of ${count(message.size)} bytes` : "");
    showAll.hidden = !isCut || message.size > SHOWN_BYTES_MAX;
  }

  /** Return a click handler that calls `use` with the whole body. */
  const withWholeBody = (use) => async () => {
    setText(problem, "");
    try {
      if (bytes.length < message.size) bytes = await loadBody(queue, message);
      await use();
    } catch (error) {
      setText(problem, error.message);
    }
  };
  async function copy() {
    await copyText(decode(bytes, false));
    setText(copyLabel, "Copied");
  }
  const save = () => download(bytes, `message-${message.id}`);
  const showAll = button("Show all", withWholeBody(draw));
  draw();
  return {
    text: [problem, text],
    note,
    buttons: [
      showAll,
      button("Download", withWholeBody(save)),
      button([icon("copy"), copyLabel], withWholeBody(copy), "quiet"),
    ],
  };
}
