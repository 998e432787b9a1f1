// Addresses of the pages. `main.js` shows the page of the address bar when it hears "moved".

/** The URL that the console is served under. It ends with a slash, and every other URL is relative to it. */
export const BASE = new URL("..", import.meta.url).href;

/** Return the page that the address bar names, such as "queues"; "" for the first page. */
export const namedPage = () => location.pathname.split("/").at(-1);

/** Return the address of a queue's page. A name such as ".." would get lost in the path. */
export const pathOf = (queue) => `queues?name=${encodeURIComponent(queue)}`;

/** Return the queue that the address bar names, if any. */
export const namedQueue = () => new URLSearchParams(location.search).get("name");

/** Open the page at an address. */
export function go(path) {
  history.pushState(null, "", path);
  dispatchEvent(new Event("moved"));
}
