// The frame around every page: navigation, shortcuts, theme, login and routing.
import { go, namedPage, namedQueue } from "./address.js";
import { canAny, clusterName, forget, identify, renew, send } from "./api.js";
import { connectionsPage } from "./connections.js";
import { consumersPage } from "./consumers.js";
import { deadLettersPage } from "./dead_letters.js";
import { button, h, icon, isCommand, put, visible } from "./dom.js";
import { exchangesPage } from "./exchanges.js";
import { loginPage } from "./login.js";
import { membersPage } from "./members.js";
import { overviewPage } from "./overview.js";
import { queuePage } from "./queue.js";
import { queuesPage } from "./queues.js";
import { usersPage } from "./users.js";

const PAGES = [
  // path (as in app.py), title, page, actions of which one is needed
  ["overview", "Overview", overviewPage],
  ["queues", "Queues", queuesPage],
  ["exchanges", "Exchanges", exchangesPage, ["CreateQueue", "DeleteQueue", "AddRoutingKey", "ManageCluster"]],
  ["dead-letters", "Dead letters", deadLettersPage, ["PeekQueue", "RedriveQueue"]],
  ["consumers", "Consumers", consumersPage, ["ListAccounts"]],
  ["connections", "Connections", connectionsPage, ["ListAccounts"]],
  ["members", "Members", membersPage, ["ManageCluster"]],
  ["users", "Users", usersPage, ["ListAccounts"]],
];
const RENEW_MS = 300_000;
const main = document.getElementById("main");
const nav = document.getElementById("nav");
let leave = () => {};
let used = Date.now();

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
    button([icon("leave"), h("span", `Log out ${user}`)], logOut, "quiet"),
  );

/** Return the pages that the user may use. */
const usable = () => PAGES.filter(([, , , needed]) => !needed || canAny(needed));

function drawNavigation(user) {
  nav.replaceChildren(
    h(
      "a.brand",
      { href: "./" },
      h("img", { src: "assets/icon.svg", alt: "", width: 26, height: 26 }),
      h("b", "Sybline"),
    ),
    h("p.cluster", clusterName()),
    h(
      "ul",
      usable().map(([path, label]) =>
        h(
          "li",
          h("a", { href: path === "overview" ? "./" : path, "data-page": path }, icon(path), h("span", label)),
        ),
      ),
    ),
    drawFoot(user),
  );
}

/** Name the cluster in the browser's title, and above the page where the navigation has no room for it. */
function nameCluster(page) {
  document.title = visible([page, clusterName(), "Sybline"].filter(Boolean).join(" · "));
  put(document.getElementById("cluster"), clusterName());
}

/** Show the page that the URL names. Every page returns its cleanup function. */
async function show() {
  leave();
  const user = await identify();
  if (!user) return askLogin();
  leave(); // another click may have shown a page meanwhile
  drawNavigation(user);
  main.replaceChildren();
  const [path, title, page] = usable().find(([each]) => each === namedPage()) ?? PAGES[0];
  const name = path === "queues" && namedQueue();
  nameCluster(name || title);
  nav.querySelector(`[data-page="${path}"]`)?.setAttribute("aria-current", "page");
  leave = name ? queuePage(main, name) : page(main);
  main.append(drawFoot(user));
}

function askLogin() {
  leave();
  nav.replaceChildren();
  main.replaceChildren();
  nameCluster("Log in");
  loginPage(main, show);
}

document.addEventListener("click", (event) => {
  const link = event.target.closest?.("a[href]:not([href^='#'])");
  if (!link || event.metaKey || event.ctrlKey || event.shiftKey || event.button) return;
  event.preventDefault();
  go(link.getAttribute("href"));
});
document.addEventListener("keydown", (event) => {
  if (!isCommand(event)) return;
  const filter = main.querySelector("[type=search]");
  if (event.key === "/" && filter) {
    event.preventDefault();
    filter.focus();
  }
  if (event.key === "d") flipTheme();
});
for (const what of ["pointerdown", "keydown"])
  addEventListener(what, () => {
    used = Date.now();
  });
setInterval(() => {
  if (Date.now() - used < RENEW_MS) renew();
}, RENEW_MS);
addEventListener("popstate", show);
addEventListener("moved", async () => {
  scrollTo(0, 0);
  await show();
  main.focus({ preventScroll: true }); // otherwise the keyboard and screen readers begin again at the navigation
});
addEventListener("login", askLogin);
show();
