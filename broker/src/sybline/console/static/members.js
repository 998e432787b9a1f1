// The members page: health, lag, disk, and whether each member is safe to stop.
import { call, can, fetchData } from "./api.js";
import { ask, clusterCommand } from "./dialog.js";
import { age, button, bytes, count, h, setText } from "./dom.js";
import { update, watch } from "./live.js";

const CERTIFICATES = { clients: "Client certificate", peers: "Peer certificate" };
const certificateName = (usage) => CERTIFICATES[usage] ?? usage;
const failures = (number, more = "") => `${number} ${more}member ${number === 1 ? "failure" : "failures"}`;

/** Say when a certificate expires, given the seconds left. */
function expiry(seconds) {
  if (seconds <= 0) return "has expired";
  const days = Math.round(seconds / 86400);
  return `expires in ${days < 2 ? age(seconds).replace("1 d", "1 day") : `${days} days`}`;
}

/** Summarize the cluster's health and how many more failures it tolerates: [tone, headline, explanation]. */
export function verdict({ members, has_leader: hasLeader, recovery }) {
  if (!members.length) return ["good", "The cluster is available.", "You have no permission to list its members."];
  const list = (some) => some.map((one) => `${one.name} is ${one.state.toLowerCase()}`).join(" and ");
  if (!hasLeader) {
    const unreachable = list(members.filter((one) => one.state === "Unreachable"));
    return [
      "bad",
      unreachable ? `${unreachable}, and there is no leader.` : "There is no leader.",
      "Publishing and consuming resume when a majority of members is back. Confirmed messages are safe.",
    ];
  }
  const having = (what) => members.filter((one) => one.integrity?.[what]).map((one) => one.name).join(" and ");
  if (having("lost_messages"))
    return ["bad", "Some messages have no good copy left.", "The command sybline lost-messages lists them."];
  if (having("state_disputed"))
    return ["bad", "The members' states differ.", `Search the log of ${having("state_disputed")} for state_mismatch.`];
  const missing = members.filter((one) => !one.ready),
    spare = members.length - missing.length - (Math.floor(members.length / 2) + 1);
  if (missing.length)
    return [
      "warn",
      `${list(missing)}.`,
      "The cluster is available and nothing is lost, but it tolerates " +
        `${spare > 0 ? failures(spare, "more ") : "no further failure"}.`,
    ];
  if (having("damaged_files"))
    return ["warn", `Data is damaged on ${having("damaged_files")}.`, "Members repair it from the good copies."];
  const entries = recovery?.lost_entries,
    lost = entries ? `A recovery has lost ${count(entries)} of the log's entries.` : "";
  if (recovery?.kept_messages)
    return [
      "warn",
      `Messages that a recovery could not place: ${count(recovery.kept_messages)}.`,
      `${lost} The command sybline lost-messages shows where the messages are kept.`,
    ];
  const tolerance =
    members.length === 1
      ? "There is only one member: if it fails, the cluster is unavailable."
      : spare > 0
        ? `The cluster tolerates ${failures(spare)} without data loss.`
        : "The cluster tolerates no member failure.";
  return ["good", "All members are ready.", `${tolerance} ${lost}`.trim()];
}

/** Return a member's alarms, including certificates that expire soon. */
const alarmsOf = ({ alarms, certificates }) => [
  ...alarms,
  ...certificates
    .filter((one) => one.ends_soon)
    .map(({ usage, left_s: left }) => `${certificateName(usage)} ${expiry(left)}`),
];

/** Return the rows about scrubbing and repairs. Totals count from the member's start. */
const integrityDetails = ({ scrub_age_s: scrubAge, repairs, state_divergences: divergences }) => [
  ["Scrub age", age(scrubAge)],
  ["Repairs", count(repairs)],
  ...(divergences ? [["State divergences", count(divergences)]] : []),
];

/** Make a member's card. It shows the id, because the broker's messages refer to members by id. */
export const memberCard = (member, heading, details, more) =>
  h(
    "article.card",
    { "data-key": member.id, "data-ready": String(member.ready) },
    h(heading, member.name, h("span", `${member.state} · ID ${member.id}`)),
    details,
    more,
    alarmsOf(member).map((alarm) => h("p.warn", alarm)),
    member.ready &&
      h("p.stop", { "data-may": String(member.may_stop) }, member.may_stop ? "Safe to stop" : member.why),
  );

export function membersPage(main) {
  const say = h("p.soft", { role: "status" }),
    cards = h("div.members");
  main.append(h("header.head", h("h1", "Members")), say, cards);

  function transferLeadership(member) {
    ask({
      title: `Transfer leadership to ${member.name}`,
      text: "No publish fails; clients pause briefly.",
      action: "Transfer",
      shown: () => clusterCommand("members transfer-leadership", member.id),
      async run() {
        await call("Admin/TransferLeadership", { target: member.id });
        return `${member.name} is the leader.`;
      },
    });
  }

  const detailsOf = (member) => [
    ["Ready", member.ready ? "yes" : member.why_not || "no response"],
    ["Replication lag", member.leads ? "–" : member.lag === null ? "unknown" : `${count(member.lag)} entries`],
    ["Free disk space", member.disk_free === null ? "unknown" : bytes(member.disk_free)],
    ["Log size", member.log === null ? "unknown" : bytes(member.log)],
    ...(member.integrity ? integrityDetails(member.integrity) : []),
    ["Version", member.version || "unknown"],
    ["gRPC engine", member.grpc_engine || "unknown"],
    ...member.certificates.map(({ usage, left_s: left }) => [
      certificateName(usage),
      expiry(left),
    ]),
  ];

  return watch(
    () => fetchData("members"),
    (data) => {
      const [tone, ...texts] = verdict(data);
      say.className = tone === "good" ? "soft" : "soft warn";
      setText(say, texts.join(" "));
      update(
        cards,
        data.members.map((member) =>
          memberCard(
            member,
            "h2",
            h(
              "dl",
              detailsOf(member).map(([label, value]) => h("div", h("dt", label), h("dd", value))),
            ),
            can("ManageCluster") &&
              !member.leads &&
              member.ready &&
              data.has_leader &&
              button("Make leader", () => transferLeadership(member)),
          ),
        ),
      );
    },
    { failed: () => [say, cards].forEach((each) => each.replaceChildren()) },
  );
}
