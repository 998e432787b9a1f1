// The top of a job queue's page: its jobs by state, and why they, or those of the chosen tenant, wait.
import { parameter } from "./address.js";
import { can, fetchData } from "./api.js";
import { h } from "./dom.js";
import { examiner, pathOfState, stateTiles } from "./job_counts.js";
import { drawWaits } from "./job_waits.js";
import { steadily, update } from "./live.js";
import { splitSearch } from "./scan.js";

/** Return the tenant that a chip or the search box has chosen. */
function searchedTenant() {
  try {
    return splitSearch(parameter("q") ?? "").terms.find(([key]) => key === "group")?.[1];
  } catch {
    return undefined; // The list reports a wrong search.
  }
}

/** Return the `elements`, `load()`, which updates them, `failedIn()` and `stop`. */
export function jobHeader(name, { withWaits }) {
  const tiles = stateTiles(),
    waits = h("ul.card.waits", { "aria-label": "Why jobs wait" });
  let queue;
  const drawCounts = () => tiles.draw(retries.refine(queue), (state) => pathOfState(queue, state)),
    retries = examiner(() => [queue], drawCounts, { namesTenants: false });

  async function load() {
    const tenant = withWaits && can("PeekQueue", name) && searchedTenant();
    queue = await fetchData("job-queue", { name, ...(tenant && { tenant }) });
    if (!waits.isConnected) return;
    drawCounts();
    retries.begin();
    if (withWaits) steadily(() => update(waits, drawWaits(queue)));
  }
  return { elements: [tiles.section, waits], load, failedIn: () => queue.failed_in, stop: retries.stop };
}
