// The buttons that cancel a job, and stop it if it is running.
import { call, mayTry } from "./api.js";
import { ask, clusterCommand } from "./dialog.js";
import { button } from "./dom.js";

function describe({ cancelled, running, stopped, not_stopped: reasons }, terminate) {
  if (!Number(cancelled)) return "The job is no longer in its queue, so it has probably ended.";
  if (!Number(running)) return "The job was cancelled.";
  if (!terminate) return "The job was cancelled. If it has started, it runs on, but it will not start again.";
  return ["The job was cancelled.", Number(stopped) > 0 && "Its worker is stopping it.", ...reasons].filter(Boolean).join(" ");
}

const askToCancel = (queue, id, terminate, done) =>
  ask({
    title: terminate ? "Stop this job?" : "Cancel this job?",
    text: `${terminate ? "Its worker interrupts it, if it can. " : ""}It never starts again, and its chord fails. This cannot be undone.`,
    action: terminate ? "Stop job" : "Cancel job",
    danger: true,
    done,
    shown: () => clusterCommand("jobs cancel", ["--job-id", id], ["--terminate", terminate], ["--vhost", queue.vhost]),
    async run() {
      const response = await call("Queues/CancelJobs", { job_ids: [id], terminate }, queue.vhost);
      return describe(response, terminate);
    },
  });

/** Return the buttons for a message of a queue {name, vhost}. A failed job has ended, and can only be deleted. */
export function cancelButtons(queue, { job, job_id: id, job_state: state }, done) {
  if (!job || !id || !state || state === "failed" || !mayTry("PurgeQueue", queue)) return [];
  const draw = (title, terminate) => button(title, () => askToCancel(queue, id, terminate, done), "danger");
  return [draw("Cancel job", false), ...(state === "running" ? [draw("Stop job", true)] : [])];
}
