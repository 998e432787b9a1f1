// The top of a job queue's page: its jobs by state, and why they wait.
import { fetchData } from "./api.js";
import { h, put, setText } from "./dom.js";
import { examiner, pathOfState, stateTiles } from "./job_counts.js";
import { drawWaits } from "./job_waits.js";

/** Return the `elements`, `load()`, which updates them, `failedIn()` and `stop`. */
export function jobHeader(name, { withWaits }) {
  const tiles = stateTiles(),
    waits = h("ul.card.waits", { "aria-label": "Why jobs wait" });
  let queue, drawn;
  const drawCounts = () => tiles.draw(retries.refine(queue), (state) => pathOfState(queue, state)),
    retries = examiner(() => [queue], drawCounts, { namesTenants: false });

  async function load() {
    queue = await fetchData("job-queue", { name });
    if (!waits.isConnected) return;
    drawCounts();
    retries.begin();
    if (!withWaits) return;
    // The sentences have changing numbers, and new buttons would drop the focus.
    const reasons = JSON.stringify(queue.waits.map(({ text }) => text.replace(/has [\d,]+ jobs?, and/, "")));
    if (reasons !== drawn) put(waits, drawWaits(queue, queue.waits));
    drawn = reasons;
    queue.waits.forEach(({ text }, at) => setText(waits.children[at].firstChild, text));
  }
  return { elements: [tiles.section, waits], load, failedIn: () => queue.failed_in, stop: retries.stop };
}
