// Addresses of the pages. `main.js` shows the page of the address bar when it hears "moved".

/** The URL that the console is served under. It ends with a slash, and every other URL is relative to it. */
export const BASE = new URL("..", import.meta.url).href;

/** Return a parameter of the address bar, or null. */
export const parameter = (name) => new URLSearchParams(location.search).get(name);

/** Return the page that the address bar names, such as "queues"; "" for the first page. */
export const namedPage = () => location.pathname.split("/").at(-1);

/** Return the queue or exchange that the address bar names, if any. */
export const namedObject = () => parameter("name");

/** Return the virtual host that the address bar names, so each tab has its own. "" is all, or the default one. */
export const namedVhost = () => parameter("vhost") ?? "";

/** Return the address of a page or a route, by default in the current virtual host. Empty parameters are left out. */
export function link(path, parameters) {
  const given = Object.entries({ ...parameters, vhost: parameters?.vhost ?? namedVhost() }).filter(([, each]) => each);
  return given.length ? `${path}?${new URLSearchParams(given)}` : path;
}

/** Return the address of a queue's page. A name such as ".." would get lost in the path. */
export const pathOf = (queue, vhost) => link("queues", { name: queue, vhost });

/** Return the address of a job's page. */
export const pathOfJob = (queue, id, vhost) => link("job", { name: queue, id, vhost });

/** Return the address of an exchange's page. */
export const pathOfExchange = (exchange, vhost) => link("exchanges", { name: exchange, vhost });

/** Return the address of a page in a virtual host, given as in ListVhosts; without one, in all. */
export const pathIn = (vhost, path) => link(path || "./", { vhost: vhost?.name ?? "" });

/** Put a parameter into the address bar, or remove it if it is empty, and stay on the page. */
export function setParameter(name, value) {
  const all = Object.fromEntries(new URLSearchParams(location.search));
  history.replaceState(null, "", link(location.pathname, { ...all, [name]: value }));
}

/** Open the page at an address. */
export function go(path) {
  history.pushState(null, "", path);
  dispatchEvent(new Event("moved"));
}
