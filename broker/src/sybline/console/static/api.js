// Calls of the broker, and what the user may do.
import { BASE } from "./address.js";

const PATIENCE_MS = 8000; // of a page that shows news

const NOBODY = { username: "", rights: [], cluster: "", problem: "" };
const ME = `me ${BASE}`; // Consoles under different paths of one host share their storage.
let user = NOBODY;

/** As fetch, for a route such as "login". The header tells the console its URL, which a proxy may have rewritten. */
export async function send(route, options) {
  try {
    return await fetch(`${BASE}api/${route}`, { ...options, headers: { "Sybline-Console": BASE } });
  } catch {
    throw new Error("The console does not answer: it was stopped, or cannot be reached.");
  }
}

/** Return the data of a response. Errors have the broker's text and the status. */
export async function parse(response) {
  const { status } = response,
    data = await response.json().catch(() => null);
  if (data && response.ok) return data;
  const message = data?.message ?? `A proxy in front of the console responded with the status ${status}.`;
  throw Object.assign(new Error(message), { status });
}

/** Return the data of a route. Without a session, the login appears. */
async function read(route, options) {
  const response = await send(route, options);
  if (response.status === 401) dispatchEvent(new Event("login"));
  return parse(response);
}

/** Return what the console puts together for a page, such as "members". */
export const look = (what) => read(what, { signal: AbortSignal.timeout(PATIENCE_MS) });

/** Call a method of the gRPC API by its name, such as "Queues/PurgeQueue". */
export const call = (method, request = {}) =>
  read(`call/${method}`, { method: "POST", body: JSON.stringify(request) });

/** Return all entries of a list that comes in pages: listAll("Accounts/ListUsers", "users"). */
export async function listAll(method, field) {
  const found = [];
  let page = { next_page_token: "" };
  do {
    page = await call(method, { page_size: 1000, page_token: page.next_page_token });
    found.push(...page[field]);
  } while (page.next_page_token);
  return found;
}

/** Return the name of the user who is logged in, and learn its rights; "" without a login. */
export async function identify() {
  const answer = await send("me").catch(() => null);
  if (answer?.ok) localStorage.setItem(ME, await answer.text());
  // Without a leader no member can say who this is. The last answer still tells which pages to show.
  user = JSON.parse(localStorage.getItem(ME)) ?? NOBODY;
  return user.username;
}

/** Return the name of the user who is logged in. */
export const me = () => user.username;

/** Return the name of the cluster; "" if no member has told it yet. */
export const clusterName = () => user.cluster;

/** Return why this browser cannot log in; "" if it can. */
export const loginProblem = () => user.problem;

/** Forget the user, but not the cluster. */
export const forget = () => localStorage.setItem(ME, JSON.stringify({ ...NOBODY, cluster: user.cluster }));

/** Let the session last as long as a new one. Pages notice by themselves if it has ended. */
export const renew = () => send("call/Accounts/RenewSession", { method: "POST" }).catch(() => {});

const rightTo = (action) => user.rights.find((right) => right.action === action);

const fits = (pattern, name) =>
  pattern === "*" || pattern === name || (pattern.endsWith("*") && name.startsWith(pattern.slice(0, -1)));

/** Return whether the user may do something, to a queue or key if it has one. This hides buttons; members decide. */
export function can(action, name = "*") {
  const right = rightTo(action);
  if (!right || right.deny.some((each) => fits(each, name))) return false;
  return right.allow.some((each) => fits(each, name));
}

/** Return whether the user may do one of the actions, to anything. */
export const canAny = (actions) => actions.some((action) => rightTo(action)?.allow.length);
