// The login. The token stays in a cookie that no script can read.
import { clusterName, identify, loginProblem, parse, send } from "./api.js";
import { h, setText } from "./dom.js";

const NO_COOKIE =
  "The password is correct, but the session did not come back. Allow cookies for this site, and check that the proxy " +
  "passes on the headers Set-Cookie and Cookie.";

export function loginPage(main, done) {
  const user = h("input", { name: "user", autocomplete: "username", required: true });
  const password = h("input", { name: "password", type: "password", autocomplete: "current-password", required: true });
  const problem = h("p.warn", { role: "alert" }, loginProblem());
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
      h("h1", clusterName() ? `Log in to ${clusterName()}` : "Log in"),
      h("label", "User", user),
      h("label", "Password", password),
      problem,
      h("button.primary", "Log in"),
    ),
  );
  user.focus();
}
