// The top of a job queue's page: its jobs by state, and why they wait.
import { fetchData } from "./api.js";
import { h } from "./dom.js";
import { examiner, pathOfState, stateTiles } from "./job_counts.js";
import { drawWaits } from "./job_waits.js";
import { steadily, update } from "./live.js";

/** Return the `elements`, `load()`, which updates them, `failedIn()` and `stop`. */
export function jobHeader(name, { withWaits }) {
  const tiles = stateTiles(),
    waits = h("ul.card.waits", { "aria-label": "Why jobs wait" });
  let queue;
  const drawCounts = () => tiles.draw(retries.refine(queue), (state) => pathOfState(queue, state)),
    retries = examiner(() => [queue], drawCounts, { namesTenants: false });

  async function load() {
    queue = await fetchData("job-queue", { name });
    if (!waits.isConnected) return;
    drawCounts();
    retries.begin();
    if (withWaits) steadily(() => update(waits, drawWaits(queue, queue.waits)));
  }
  return { elements: [tiles.section, waits], load, failedIn: () => queue.failed_in, stop: retries.stop };
}
