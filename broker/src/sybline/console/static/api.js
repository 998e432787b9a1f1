// Calls to the console's API, and the user's permissions.
import { BASE, link, namedObject, namedVhost } from "./address.js";

const TIMEOUT_MS = 8000; // Timeout of a page's poll.
const CALL_TIMEOUT_MS = 30_000; // The console itself responds sooner, even without a member.
const READS = /\/(Check|Count|Explain|Find|Get|List|Peek|Trace|WhoAmI)/;

const NOBODY = { username: "", denied: [], cluster: "", problem: "", vhost: "", vhosts: [] };
const ME = `me ${BASE}`; // Consoles under different paths of one host share their storage.
const LISTED_AT_ONCE = 4; // Virtual hosts. A browser opens only six connections to a host.
const CHECKS_MAX = 100; // In one call.
let user = NOBODY;
let verdicts = new Map();
let deniedElsewhere = new Map(); // As `user.denied`, by virtual host.
let supervisor = null;

/**
 * As fetch, for a route such as "login". The header tells the console its URL, which a proxy may have rewritten. The
 * virtual host is in the query: if a proxy dropped a header with it, the call would act in the default one.
 */
export async function send(route, { query, headers, ...options } = {}) {
  try {
    const all = { ...headers, "Sybline-Console": BASE };
    return await fetch(link(`${BASE}api/${route}`, query), { ...options, headers: all });
  } catch {
    throw new Error("The console is not responding: it was stopped, or is unreachable.");
  }
}

/** Return the data of a response. Errors have the broker's text and the status. */
export async function parse(response) {
  const { status } = response,
    data = await response.json().catch(() => null);
  if (data && response.ok) return data;
  const message = data?.message ?? `A proxy in front of the console responded with the status ${status}.`;
  throw Object.assign(new Error(message), { status, reason: data?.reason });
}

const USED = `used ${BASE}`;
const IDLE_MS = 1_800_000; // A session with a password ends after this time, by default.
const RENEW_MS = 120_000; // Between two renewals, unless sessions are short.
let renewedMs = 0;
let refreshing = null;
let refreshProblem = "";

async function refresh() {
  refreshProblem = "";
  const idleMs = Date.now() - Number(localStorage.getItem(USED));
  if (idleMs < IDLE_MS) return (await parse(await send("sso-refresh", { method: "POST" }))).is_logged_in;
  await send("logout", { method: "POST" }); // This drops the refresh token.
  throw new Error("The session has ended, because the console was not used for 30 minutes.");
}

/** Log in again with the provider's refresh token, and return whether that has worked. */
function refreshLogin() {
  if (!user.has_sso) return false;
  // A provider may revoke a refresh token that is used twice, so tabs take turns. Plain HTTP has no locks.
  refreshing ??= (navigator.locks?.request(ME, refresh) ?? refresh())
    .catch((error) => {
      refreshProblem = error.message;
      return false;
    })
    .finally(() => {
      refreshing = null;
    });
  return refreshing;
}

/** Return the data of a route. Without a session, the login appears. */
async function read(route, options) {
  let response = await send(route, options);
  if (response.status === 401 && (await refreshLogin())) response = await send(route, options);
  if (response.status === 401) dispatchEvent(new Event("login"));
  return parse(response);
}

/** Fetch the data of a page, such as "members". */
export const fetchData = (what, query) => read(what, { query, signal: AbortSignal.timeout(TIMEOUT_MS) });

/** Let a dialog send the changes from now on, as `supervisor(attempt(headers))`. */
export const superviseChanges = (given) => (supervisor = given);

/** Call a method of the gRPC API by its name, such as "Queues/PurgeQueue", by default in the current virtual host. */
export function call(method, request = {}, vhost = namedVhost()) {
  const options = { method: "POST", body: JSON.stringify(request), query: { vhost } };
  const attempt = (headers) =>
    read(`call/${method}`, { ...options, headers, signal: AbortSignal.timeout(CALL_TIMEOUT_MS) });
  return supervisor && !READS.test(method) && !request.dry_run ? supervisor(attempt) : attempt();
}

/** Return a text as the value of a `bytes` field. */
export const encodeBody = (text) =>
  btoa(Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join(""));

/** Return all entries of a list that comes in pages: listAll("Accounts/ListUsers", "users"). */
export async function listAll(method, field, request, vhost) {
  const found = [];
  let page = { next_page_token: "" };
  do {
    page = await call(method, { ...request, page_size: 1000, page_token: page.next_page_token }, vhost);
    found.push(...page[field]);
  } while (page.next_page_token);
  return found;
}

/** Load the logged-in user and its permissions. Return the user's name, or "" without a login. */
export const identify = async () => (await loadUser()) || ((await refreshLogin()) ? loadUser() : "");

async function loadUser() {
  const response = await send("me").catch(() => null);
  if (response?.ok) localStorage.setItem(ME, await response.text());
  // Without a leader, no member can identify the user. The cached response still decides which pages to show.
  user = { ...NOBODY, ...JSON.parse(localStorage.getItem(ME)) };
  verdicts = new Map();
  deniedElsewhere = new Map();
  if (user.username) refreshProblem = "";
  return user.username;
}

/** Return the name of the user who is logged in. */
export const me = () => user.username;

/** Return the id of its session. */
export const mySession = () => user.session;

/** Return the name of the cluster, or "" if no member has reported it yet. */
export const clusterName = () => user.cluster;

/** Return the virtual hosts that the user may use, as {name, is_default}. */
export const knownVhosts = () => user.vhosts;

/** Return the name of the virtual host that the pages show. */
export const vhostName = () => user.vhost;

/** Return whether there are several virtual hosts to show together. */
export const canShowAll = () => user.vhosts.length > 1;

/** Return whether the page shows them all. */
export const showsAll = () => canShowAll() && !namedVhost() && !namedObject();

/** Fetch a listing of the virtual hosts that the page shows. */
export const fetchListing = async (what) => (await Promise.all([fetchData(what, { all: showsAll() }), loadDenials()]))[0];

/** Ask for the user's permissions in the other virtual hosts that the page shows. ROOT applies in all of them. */
async function loadDenials() {
  if (!showsAll() || user.roles?.includes("ROOT")) return;
  const known = deniedElsewhere,
    open = user.vhosts.filter(({ name, is_default: isDefault }) => !isDefault && !known.has(name));
  const load = async ({ name }) => known.set(name, (await call("Accounts/WhoAmI", { with_denied: true }, name)).denied);
  // The page's own call reports an error, and its next poll asks again.
  while (open.length) await Promise.allSettled(open.splice(0, LISTED_AT_ONCE).map(load));
}

/**
 * Call `list(vhost)` for each virtual host that the page shows, and return all entries, each with its `vhost`. One that
 * has just been deleted, or in which the user may not list these objects, is left out.
 */
export async function listInVhosts(list) {
  const listIn = async (vhost) => (await list(vhost)).map((entry) => ({ ...entry, vhost }));
  if (!showsAll()) return listIn(namedVhost());
  await loadDenials();
  const open = user.vhosts.map((each) => (each.is_default ? "" : each.name)),
    results = [];
  while (open.length) results.push(...(await Promise.allSettled(open.splice(0, LISTED_AT_ONCE).map(listIn))));
  const errors = results.flatMap(({ reason }) => reason ?? []),
    unexpected = errors.find(({ status }) => status !== 403 && status !== 404);
  if (unexpected || errors.length === results.length) throw unexpected ?? errors[0];
  return results.flatMap(({ value }) => value ?? []);
}

/** Return the name of a listed object's virtual host if the page shows several, and otherwise "". */
export const vhostOf = ({ vhost }) => (showsAll() ? vhost || user.vhost : "");

/** Return whether the user may use the virtual host of the address bar. */
export const hasVhost = () => showsAll() || (user.vhosts.length ? user.vhosts.some(isCurrentVhost) : !namedVhost());

/** Return whether one of `knownVhosts` is that of the address bar. */
export const isCurrentVhost = (vhost) => (namedVhost() ? vhost.name === namedVhost() : vhost.is_default);

const JOBS = `jobs ${BASE}`;

/** Return whether a page of this tab has found job queues. Asking would take a list of all queues. */
export const hasJobs = () => sessionStorage.getItem(JOBS) === "true";

/** Note whether there are job queues. A page that shows only a part of the cluster cannot deny that. */
export function noteJobs(exist) {
  if (exist === hasJobs() || (!exist && canShowAll() && !showsAll())) return;
  sessionStorage.setItem(JOBS, exist);
  dispatchEvent(new Event("jobs"));
}

/** Return whether the console offers single sign-on. */
export const hasSingleSignOn = () => Boolean(user.has_sso);

/** Return why this browser cannot log in; "" if it can. */
export const httpsProblem = () => user.problem;
export const loginProblem = () => refreshProblem;

/** Forget the user, but not the cluster. */
export const forget = () => localStorage.setItem(ME, JSON.stringify({ ...NOBODY, cluster: user.cluster }));

/** Renew the session of a person who is at the console. If it has expired, the pages notice at their next poll. */
export function keepLoggedIn() {
  localStorage.setItem(USED, Date.now()); // All tabs share one login.
  if (!user.username || Date.now() - renewedMs < Math.min(RENEW_MS, user.token_ends_in_ms / 4)) return;
  renewedMs = Date.now();
  send("call/Accounts/RenewSession", { method: "POST" }).catch(() => (renewedMs = 0));
}

const keyOfQuestion = (vhost, question) => JSON.stringify([vhost, ...question]);

/** Ask a member for the verdicts that `can` will need on this page. Each question is a list of its arguments. */
export async function loadVerdicts(questions, vhost = namedVhost()) {
  const known = verdicts,
    open = questions.filter((each) => canIn(vhost, each[0]) && !known.has(keyOfQuestion(vhost, each)));
  while (open.length) {
    const some = open.splice(0, CHECKS_MAX),
      checks = some.map(([action, entity, target]) => ({ action, entity, target }));
    const response = await call("Accounts/WhoAmI", { checks }, vhost).catch(() => null);
    if (!response) return; // The page's own call reports the error.
    some.forEach((each, at) => known.set(keyOfQuestion(vhost, each), response.verdicts[at]));
  }
}

/** The same for what `mayTry` will need about listed queues. */
export async function loadQueueVerdicts(actions, queues) {
  for (const [vhost, some] of Map.groupBy(queues, (queue) => queue.vhost))
    if (vhost === namedVhost() || deniedElsewhere.has(vhost))
      await loadVerdicts(actions.flatMap((action) => some.map(({ name }) => [action, name])), vhost);
}

/** Return a member's verdict on (action, name, target), or else whether it allows the action on some name. */
export const canIn = (vhost, ...question) =>
  verdicts.get(keyOfQuestion(vhost, question)) ??
  !(vhost === namedVhost() ? user.denied : deniedElsewhere.get(vhost))?.includes(question[0]);

/** As `canIn`, for the virtual host of the address bar. */
export const can = (...question) => canIn(namedVhost(), ...question);

/** As `canIn`, for a listed queue. */
export const mayTry = (action, { name, vhost }) => canIn(vhost, action, name);

/** Return whether the user may do one of the actions, to anything. */
export const canAny = (actions) => actions.some((action) => can(action));
