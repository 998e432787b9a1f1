// The frame around every page: navigation, shortcuts, theme, login and routing.
import { go, link, namedObject, namedPage, namedVhost, pathIn } from "./address.js";
import {
  can,
  canAny,
  clusterName,
  forget,
  hasJobs,
  hasVhost,
  identify,
  keepLoggedIn,
  knownVhosts,
  loadVerdicts,
  me,
  send,
  showsAll,
} from "./api.js";
import { connectionsPage } from "./connections.js";
import { deadLettersPage } from "./dead_letters.js";
import { closeDialog } from "./dialog.js";
import { button, h, icon, isCommand, put, visible } from "./dom.js";
import { exchangePage } from "./exchange.js";
import { exchangesPage } from "./exchanges.js";
import { jobPage } from "./job.js";
import { jobsPage } from "./jobs.js";
import { finishSignOn, loginPage } from "./login.js";
import { membersPage } from "./members.js";
import { overviewPage } from "./overview.js";
import { policiesPage } from "./policies.js";
import { queuePage } from "./queue.js";
import { queuesPage } from "./queues.js";
import { schedulesPage } from "./schedules.js";
import { searchPage } from "./search.js";
import { searchBox } from "./search_box.js";
import { sessionsPage } from "./sessions.js";
import { changeOwnPassword, usersPage } from "./users.js";
import { vhostSelector, vhostsPage } from "./vhosts.js";
import { speakOfJobs } from "./words.js";

const PAGES = [
  // path (as in app.py), title, page, actions of which one is needed. A phone's bar has room for the first five.
  ["overview", "Overview", overviewPage],
  ["queues", "Queues", queuesPage],
  ["jobs", "Jobs", jobsPage, ["PeekQueue", "ListEverything"]],
  ["dead-letters", "Dead letters", deadLettersPage, ["PeekQueue", "RedriveQueue", "ListEverything"]],
  ["schedules", "Schedules", schedulesPage, ["CreateQueue", "PeekQueue", "ListEverything"]],
  ["exchanges", "Exchanges", exchangesPage, ["CreateQueue", "DeleteQueue", "AddRoutingKey", "ListEverything"]],
  ["policies", "Policies", policiesPage, ["CreateQueue", "DeleteQueue", "ChangePolicies", "ListEverything"]],
  ["sessions", "Sessions", sessionsPage, ["SeeClients"]],
  ["connections", "Connections", connectionsPage, ["SeeClients"]],
  ["members", "Members", membersPage, ["SeeCluster"]],
  ["users", "Users", usersPage, ["ListAccounts"]],
  ["vhosts", "Virtual hosts", vhostsPage],
];
// In a cluster with jobs, the other pages stand under one heading.
const JOB_PAGES = {
  overview: "Overview",
  queues: "Queues",
  jobs: "Jobs",
  "dead-letters": "Failed jobs",
  schedules: "Schedules",
};
const SEARCH = ["search", "Search", searchPage]; // The box above every page leads there.
const JOB = ["job", "Job", jobPage];
const LISTS = ["jobs", "exchanges", "policies", "dead-letters", "schedules"];
// What the page of a queue or an exchange asks about its name.
const ASKED = "PeekQueue PurgeQueue RedriveQueue CreateQueue DeleteQueue AddRoutingKey DeleteRoutingKey".split(" ");
const PAGES_OF_ONE = { queues: queuePage, exchanges: exchangePage };
const main = document.getElementById("main");
const nav = document.getElementById("nav");
const cluster = document.getElementById("cluster");
let leave = () => {};
let shownVhost = namedVhost();

const root = document.documentElement.dataset;
root.theme = localStorage.getItem("theme") ?? ""; // "" follows the system.

function flipTheme() {
  const isDark = root.theme ? root.theme === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
  root.theme = isDark ? "light" : "dark";
  localStorage.setItem("theme", root.theme);
}

async function logOut() {
  await send("logout", { method: "POST" }).catch(() => {}); // If this fails, the session expires later.
  forget();
  askLogin();
}

/** Make the buttons that belong to no page. They stand below the navigation, and on a phone below the page. */
const drawFoot = (user) =>
  h(
    "div.foot",
    button([icon("theme"), h("span", "Light or dark")], flipTheme, "quiet"),
    can("ChangePassword") && button([icon("users"), h("span", "Change password")], changeOwnPassword, "quiet"),
    button([icon("leave"), h("span", `Log out ${user}`)], logOut, "quiet"),
  );

/** Until a virtual host is selected, only the permissions in the default one are known. */
const mayBeOpenElsewhere = (path) => LISTS.includes(path) && !namedVhost() && knownVhosts().length > 1;

/** Return the pages that the user may use. */
const usable = () => PAGES.filter(([path, , , needed]) => !needed || canAny(needed) || mayBeOpenElsewhere(path));

/** Return the entry of PAGES that the address bar names, or else the first. */
const findPage = () => [...usable(), SEARCH, JOB].find(([path]) => path === namedPage()) ?? PAGES[0];

const drawEntry = ([path, label]) =>
  h("li", h("a", { href: link(path === "overview" ? "./" : path), "data-page": path }, icon(path), h("span", label)));

const drawJobEntries = () => [
  ...usable().flatMap(([path]) => (path in JOB_PAGES ? drawEntry([path, JOB_PAGES[path]]) : [])),
  h("li.heading", "Broker"),
  ...usable().flatMap((page) => (page[0] in JOB_PAGES ? [] : drawEntry(page))),
];

function drawNavigation(user) {
  const [current] = findPage();
  nav.replaceChildren(
    h(
      "a.brand",
      { href: link("./") },
      h("img", { src: new URL("icon.svg", import.meta.url), alt: "", width: 26, height: 26 }),
      h("b", "Sybline"),
    ),
    h("div.place", h("p.cluster", clusterName()), vhostSelector()),
    h("ul", hasJobs() ? drawJobEntries() : usable().map(drawEntry)),
    drawFoot(user),
  );
  const entry = nav.querySelector(`[data-page="${current}"]`);
  entry?.setAttribute("aria-current", "page");
  entry?.scrollIntoView({ block: "nearest", inline: "center" }); // On a phone, not all fit.
  put(cluster, h("p.cluster", clusterName()), vhostSelector()); // On a phone, the navigation has no room for it.
}

function setTitle(...parts) {
  document.title = visible([...parts, clusterName(), "Sybline"].filter(Boolean).join(" · "));
}

function missingVhostPage() {
  main.append(
    h("header.head", h("h1", `No virtual host ${namedVhost()}`)),
    h("p.soft", "It does not exist, or you have no permissions in it."),
    h("p", h("a.up", { href: "./" }, icon("back"), "Overview")),
  );
  return () => {};
}

/** Show the page that the URL names. Every page returns its cleanup function. */
async function show() {
  leave();
  if (shownVhost !== namedVhost()) {
    // What was opened for one virtual host must not act in another.
    closeDialog();
    main.replaceChildren();
    shownVhost = namedVhost();
  }
  const user = await identify();
  if (!user) return askLogin();
  if (namedObject() && hasVhost()) await loadVerdicts(ASKED.map((action) => [action, namedObject()]));
  leave(); // another click may have shown a page meanwhile
  if (!namedVhost() && !hasVhost()) {
    // The user has no role in the default virtual host.
    history.replaceState(null, "", pathIn(knownVhosts()[0], namedPage()));
    return show();
  }
  speakOfJobs(false);
  drawNavigation(user);
  put(main, hasVhost() && (can("PeekQueue") || showsAll()) && searchBox());
  const [path, title, page] = findPage();
  const name = path in PAGES_OF_ONE && namedObject();
  setTitle(name || (hasJobs() && JOB_PAGES[path]) || title, namedVhost());
  leave = !hasVhost() ? missingVhostPage() : name ? PAGES_OF_ONE[path](main, name) : page(main);
  main.append(drawFoot(user));
}

const begin = () => show().then(keepLoggedIn);

function askLogin() {
  closeDialog();
  leave();
  nav.replaceChildren();
  main.replaceChildren();
  setTitle("Log in");
  put(cluster);
  loginPage(main, begin);
}

document.addEventListener("click", (event) => {
  const anchor = event.target.closest?.("a[href]:not([href^='#'])");
  if (!anchor || event.metaKey || event.ctrlKey || event.shiftKey || event.button) return;
  event.preventDefault();
  go(anchor.getAttribute("href"));
});
document.addEventListener("keydown", (event) => {
  if (!isCommand(event)) return;
  const filter = main.querySelector("[type=search]") ?? main.querySelector("[role=combobox]");
  if (event.key === "/" && filter) {
    event.preventDefault();
    filter.focus();
  }
  if (event.key === "d") flipTheme();
});
keepLoggedIn();
for (const what of ["pointerdown", "keydown", "wheel"]) addEventListener(what, keepLoggedIn, { passive: true });
addEventListener("popstate", closeDialog);
addEventListener("popstate", show);
addEventListener("moved", async () => {
  scrollTo(0, 0);
  await show();
  main.focus({ preventScroll: true }); // otherwise the keyboard and screen readers begin again at the navigation
});
addEventListener("outdated", show);
addEventListener("jobs", () => nav.hasChildNodes() && drawNavigation(me()));
addEventListener("login", askLogin);
finishSignOn().then(begin);
