// Keeps a page current. It polls while the page is visible, and draws every result without moving what the user aims at.
import { knownVhosts, showsAll } from "./api.js";
import { clock, h, isUsed, put, setText } from "./dom.js";

const EVERY_MS = 2000;
const LISTED = 1000; // Page size of members' lists. Longer lists are polled proportionally less often.
const VHOST_WEIGHT = 20; // Each virtual host takes a call, which counts as this many rows.

const weigh = (data) =>
  data?.total === undefined ? 0 : data.total + (showsAll() ? knownVhosts().length * VHOST_WEIGHT : 0);

/** Return the `total` for a poll that scans messages. The next one then waits for ten times as long as it took. */
export const weighTime = (beganMs) => (10 * (performance.now() - beganMs) * LISTED) / EVERY_MS;

const main = document.getElementById("main");
const problem = document.getElementById("problem");
const problems = new Map(); // Of the polls that have failed.
let isUnasked = false;

const keyOf = (node) => node.dataset?.key ?? (node.nodeName === "BUTTON" ? node.textContent : undefined);

/** Make a node look and act like a new one. It keeps the focus, a selection, and a click that has begun. */
function morph(node, fresh) {
  if (!fresh.tagName) return node.data === fresh.data ? node : Object.assign(node, { data: fresh.data });
  if (node.dataset.fixed) return node;
  for (const name of new Set([...node.getAttributeNames(), ...fresh.getAttributeNames()])) {
    const value = fresh.getAttribute(name);
    if (name === "open" || value === node.getAttribute(name)) continue; // Only the user folds details.
    if (value === null) node.removeAttribute(name);
    else node.setAttribute(name, value);
  }
  node.onclick = fresh.onclick;
  return merge(node, [...fresh.childNodes]);
}

function merge(parent, wanted) {
  const old = [...parent.childNodes],
    kindOf = (node) => JSON.stringify([node.nodeName, keyOf(node), node.dataset?.fixed]),
    unused = Map.groupBy(old, kindOf);
  let nodes = wanted.map((fresh) => {
    const node = unused.get(kindOf(fresh))?.shift();
    return node ? morph(node, fresh) : fresh;
  });
  if (isUnasked && old.some(keyOf) && isUsed(parent)) {
    const gone = [...unused.values()].flat().filter(keyOf),
      places = new Map(old.map((node, at) => [node, at]));
    for (const node of gone) {
      node.classList.add("gone");
      for (const each of [node, ...node.querySelectorAll("button")]) each.toggleAttribute("disabled", true);
    }
    // A new item comes last. Any other new node, such as a warning, stays before the node that follows it.
    for (const [at, node] of [...nodes.entries()].reverse())
      if (!places.has(node)) places.set(node, keyOf(node) ? old.length : (places.get(nodes[at + 1]) ?? old.length));
    nodes = [...nodes, ...gone].sort((one, other) => places.get(one) - places.get(other));
  }
  const kept = new Set(nodes);
  for (const node of old) if (!kept.has(node)) node.remove();
  let next = parent.firstChild;
  for (const node of nodes) {
    if (node === next) next = next.nextSibling;
    else parent.insertBefore(node, next);
  }
  return parent;
}

/**
 * As `put`, for what a poll draws again. Give each item of a list a `data-key`; a button's key is its label. While the
 * pointer or the keyboard is among them, a poll keeps their order, and strikes out those that are gone.
 * The old elements stay, so a handler must be `onclick`, and must not refer to an element that was made with it.
 * An element that needs more gets `data-fixed`, and is left alone until that value changes.
 */
export const update = (element, ...children) => merge(element, [...put(element.cloneNode(), ...children).childNodes]);

/** Call `draw`, which the user has not asked for, and keep the link, button or item under the pointer in its place. */
export function steadily(draw) {
  const aim = [...main.querySelectorAll(":is(a, button, input, summary, [data-key]):hover")].findLast(isUsed),
    top = aim?.getBoundingClientRect().top,
    shift = () => (aim.checkVisibility() ? aim.getBoundingClientRect().top - top : 0);
  isUnasked = true;
  try {
    draw();
  } finally {
    isUnasked = false;
  }
  if (!aim) return main.removeAttribute("style");
  if (Math.abs(shift()) < 1) return;
  main.style.minHeight = `${scrollY + innerHeight + shift()}px`;
  scrollBy(0, shift());
  // At the top of the page, there is nothing to scroll back.
  if (shift() <= -1) main.style.paddingTop = `${parseFloat(getComputedStyle(main).paddingTop) - shift()}px`;
}

function report(poll, text) {
  if (text) problems.set(poll, text);
  else problems.delete(poll);
  setText(problem, [...problems.values()][0]);
}

/**
 * Poll `ask`, and call `take(data)` with each result. Return a function that stops polling.
 * isQuiet: The poll only refines the page, so its errors never draw the page anew.
 * failed(error): Removes what may no longer be true. It returns true if the page itself now shows the error, which
 * otherwise appears below the page, with the time of what the page still shows.
 */
export function watch(ask, take, { isQuiet, failed } = {}) {
  let timer,
    takenMs,
    wasMissing,
    polls = 0,
    isAsked = true, // At first and after a dialog, the page may rearrange itself.
    ended = false;

  function fail(error) {
    const age = takenMs ? ` This page shows the state of ${clock(takenMs)}.` : "";
    report(poll, failed?.(error) ? "" : error.message.replace(/\.?$/, `.${age}`));
  }

  async function poll(event) {
    clearTimeout(timer);
    if (document.hidden || ended) return;
    const number = ++polls;
    isAsked ||= event?.type === "changed";
    let data, error;
    try {
      data = await ask();
    } catch (thrown) {
      error = thrown;
    }
    if (ended || number < polls) return; // An event may have started a newer poll meanwhile.
    timer = setTimeout(poll, EVERY_MS * Math.max(1, Math.ceil(weigh(data) / LISTED)));
    const isMissing = error ? [403, 404].includes(error.status) || wasMissing : false;
    // The page's object, its virtual host or the permission for it has come or gone.
    if (!isQuiet && wasMissing === !isMissing) dispatchEvent(new Event("outdated"));
    wasMissing = isMissing;
    if (ended) return;
    if (error) return fail(error);
    report(poll, "");
    takenMs = Date.now();
    if (isAsked) take(data);
    else steadily(() => take(data));
    isAsked = false;
  }

  document.addEventListener("visibilitychange", poll);
  addEventListener("changed", poll);
  poll();
  return () => {
    ended = true;
    clearTimeout(timer);
    document.removeEventListener("visibilitychange", poll);
    removeEventListener("changed", poll);
    report(poll, "");
    main.removeAttribute("style");
  };
}

/**
 * Return `follow(state)` for a list that costs too much for every poll. It calls `reload` once the state has changed,
 * and then rests for ten times as long as that took. If `reload` returns false, it is called again at the next poll.
 */
export function follower(reload) {
  let seen,
    dueMs = 0;
  return async (state) => {
    seen ??= state;
    if (state === seen || performance.now() < dueMs) return;
    const beganMs = performance.now();
    dueMs = Infinity;
    if ((await reload()) !== false) seen = state;
    dueMs = beganMs + 11 * (performance.now() - beganMs);
  };
}

/** Return the `failed` of an object's page. If the object does not exist, `place` keeps only its link back. */
export const sayIfMissing = (place, what) => (error) =>
  error.status === 404 && put(place, place.querySelector(".up"), h("header.head", h("h1", `${what} does not exist`)));
