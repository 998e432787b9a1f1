// Polls for data while the page is visible, also after a failure.
import { knownVhosts, showsAll } from "./api.js";
import { isUsed, setText } from "./dom.js";

const EVERY_MS = 2000;
const LISTED = 1000; // Page size of members' lists. Longer lists are polled proportionally less often.
const VHOST_WEIGHT = 20; // Each virtual host takes a call, which counts as this many rows.

const weigh = (data) =>
  data?.total === undefined ? 0 : data.total + (showsAll() ? knownVhosts().length * VHOST_WEIGHT : 0);

/** Return the `total` for a poll that scans messages. The next one then waits for ten times as long as it took. */
export const weighTime = (beganMs) => (10 * (performance.now() - beganMs) * LISTED) / EVERY_MS;

const problem = document.getElementById("problem");
const showError = (text) => setText(problem, text);

/**
 * Poll `ask` and call `take(data, isAsked)` with each result. Return a function that stops polling.
 * isAsked: A dialog has just changed something, so the page must update.
 * still: An element that is not redrawn while it is hovered or focused, so that a click cannot hit the wrong row.
 * isQuiet: A result does not clear the error that another poll of the page has shown.
 * failed: Receives the text of an error. By default, the text appears below the page.
 */
export function watch(ask, take, { still, isQuiet, failed = showError } = {}) {
  let timer,
    before,
    polls = 0,
    isAsked = false,
    ended = false;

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
    if (error) return failed(error.message);
    if (!isQuiet) showError("");
    const snapshot = still && JSON.stringify(data);
    const isFirst = before === undefined; // The pointer may rest where the link to this page was.
    if (still && !isAsked && !isFirst && (snapshot === before || isUsed(still))) return;
    before = snapshot;
    take(data, isAsked);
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
    showError("");
  };
}
