// The login. The token stays in a cookie that no script can read.
import { BASE } from "./address.js";
import { clusterName, hasSingleSignOn, httpsProblem, identify, loginProblem, parse, send } from "./api.js";
import { h, setText } from "./dom.js";

const NO_COOKIE =
  "The password is correct, but the session did not come back. Allow cookies for this site, and check that the proxy " +
  "passes on the headers Set-Cookie and Cookie.";

const RETURN_TO = `return to ${BASE}`;
let signOnProblem = "";

async function beginSignOn(problem) {
  try {
    const { url } = await parse(await send("sso-begin", { method: "POST" }));
    sessionStorage.setItem(RETURN_TO, location.href);
    location.assign(url);
  } catch (error) {
    setText(problem, error.message);
  }
}

/** If the provider has just sent the browser back, log in, and restore the address at which the login began. */
export async function finishSignOn() {
  const body = location.search.slice(1);
  if (!new URLSearchParams(body).has("state")) return;
  history.replaceState(null, "", sessionStorage.getItem(RETURN_TO) ?? BASE);
  try {
    await parse(await send("sso-finish", { method: "POST", body }));
  } catch (error) {
    signOnProblem = error.message;
  }
}

export function loginPage(main, done) {
  const title = h("h1", clusterName() ? `Log in to ${clusterName()}` : "Log in");
  // A form would send the password before the console could refuse it.
  if (httpsProblem()) return main.append(h("div.card.login", title, h("p.warn", { role: "alert" }, httpsProblem())));
  const user = h("input", { name: "user", autocomplete: "username", required: true });
  const password = h("input", { name: "password", type: "password", autocomplete: "current-password", required: true });
  const problem = h("p.warn", { role: "alert" }, signOnProblem || loginProblem());
  signOnProblem = "";
  async function logIn(event) {
    event.preventDefault();
    setText(problem, "");
    try {
      const body = JSON.stringify({ user: user.value, password: password.value });
      await parse(await send("login", { method: "POST", body }));
      if (await identify()) return done();
      setText(problem, NO_COOKIE);
    } catch (error) {
      setText(problem, error.message);
    }
    password.select();
  }
  main.append(
    h(
      "form.card.login",
      { onsubmit: logIn },
      title,
      h("label", "User", user),
      h("label", "Password", password),
      problem,
      h("button.primary", "Log in"),
      hasSingleSignOn() && h("button", { type: "button", onclick: () => beginSignOn(problem) }, "Use single sign-on"),
    ),
  );
  user.focus();
}
