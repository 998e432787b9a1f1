// The overview: cluster health, queues that need attention, traffic and members.
import { link, pathOf } from "./address.js";
import { fetchData, fetchListing, noteJobs, vhostOf } from "./api.js";
import { depthChart, flowChart, sparkline } from "./chart.js";
import { age, bytes, count, h, setText } from "./dom.js";
import { jobQueueTable } from "./job_counts.js";
import { update, watch } from "./live.js";
import { memberCard, verdict } from "./members.js";
import { troubledSchedules } from "./schedules.js";
import { vhostSummary } from "./vhosts.js";
import { inJobWords } from "./words.js";

const JOB_QUEUES_SHOWN = 6;

/** Describe a member's state in one line. */
const describe = ({ ready, why_not: whyNot, disk_free: free, lag, version }) =>
  ready
    ? [
        free !== null && `${bytes(free)} free`,
        Number(lag) ? `${count(Number(lag))} entries behind` : "up to date",
        version,
      ]
        .filter(Boolean)
        .join(" · ")
    : whyNot || "No response.";

/** Describe the last backup. Members keep it in memory, so there may be one that they do not know. */
const describeBackup = (backup) =>
  backup
    ? `Last successful backup: ${backup.age_s < 1 ? "just now" : `${age(backup.age_s)} ago`} (${backup.id})`
    : "No successful backup has been reported since the cluster started.";

export function overviewPage(main) {
  const say = h("h1"),
    more = h("p"),
    banner = h("div.verdict", { role: "status" }, h("i"), h("div", say, more));
  const todo = h("ul.todo"),
    members = h("div.members"),
    backup = h("p.backup"),
    membersTitle = h("h2.over", { hidden: true }, "Members");
  const flow = flowChart(),
    depth = depthChart("Ready and blocked in all queues"),
    vhosts = vhostSummary(),
    schedules = troubledSchedules(),
    title = h("h2");
  const moreJobs = h("a", { href: link("queues") }),
    jobs = jobQueueTable(h("p.hint", moreJobs));
  main.append(
    banner,
    ...jobs.elements,
    h("section.card.list", title, todo),
    schedules.section,
    h("div.charts", flow.figure, depth.figure),
    vhosts.section,
    membersTitle,
    members,
    backup,
  );

  function judge([tone, what, meaning]) {
    banner.dataset.tone = tone;
    setText(say, what);
    setText(more, meaning);
  }

  function drawJobs(found) {
    const others = found.total - JOB_QUEUES_SHOWN;
    noteJobs(found.total > 0);
    if (found.total) jobs.draw(found, found.busiest.slice(0, JOB_QUEUES_SHOWN));
    else jobs.elements.forEach((each) => (each.hidden = true));
    setText(moreJobs, `and ${count(others)} more`);
    moreJobs.parentNode.hidden = others <= 0;
    if (found.total) setText(depth.figure.querySelector("h2"), "Waiting and failed in all queues");
  }

  function drawTraffic({ total, troubled, first, ready, ins, outs, vhosts: sums, job_queues: jobQueues }) {
    drawJobs(jobQueues);
    vhosts.draw(sums);
    flow.draw([ins, outs]);
    depth.draw([ready]);
    const needing = troubled ? `${count(troubled)} ${troubled === 1 ? "queue needs" : "queues need"} attention` : "";
    const limited = sums.some(({ limits }) => limits.length) && "A virtual host is at or near a limit";
    setText(title, needing || limited || (total ? "No queue needs attention" : "There are no queues yet"));
    const others = troubled - first.length,
      href = link("queues", { show: "attention" }),
      rest = others > 0 && h("li", h("a", { href }, `and ${count(others)} more`));
    update(todo, first.map(drawTrouble), rest);
  }

  function drawTrouble(q) {
    const spark = sparkline();
    spark.draw(q.trend);
    const word = q.jobs || q.failed_of ? inJobWords : String,
      advice = h("span", q.troubles.map(({ text }) => word(text)).join(" "));
    const name = h("b", q.failed_of ?? q.name, h("small.in", vhostOf(q)));
    const kind = h("span.warn", word(q.trouble)),
      href = pathOf(q.name, q.vhost);
    return h("li", { "data-key": href }, h("a", { href }, name, kind, advice, spark.svg));
  }

  const stops = [
    schedules.stop,
    jobs.stop,
    watch(
      () => fetchData("members"),
      (data) => {
        judge(verdict(data));
        update(members, data.members.map((one) => memberCard(one, "h3", h("p", describe(one)))));
        membersTitle.hidden = !data.members.length;
        setText(backup, data.members.length ? describeBackup(data.backup) : "");
      },
      {
        failed(error) {
          judge(["bad", "No response", error.message]);
          return update(members);
        },
      },
    ),
    watch(() => fetchListing("traffic"), drawTraffic, {
      failed() {
        setText(title, "Queue statistics are unavailable");
        update(todo);
      },
    }),
  ];
  return () => stops.forEach((stop) => stop());
}
