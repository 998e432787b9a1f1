// Calls any method of the API. The methods come from openapi.json, and the token is kept only in memory.
const at = (id) => document.getElementById(id);
const send = (path, body, headers = {}) =>
  fetch(path, {
    method: "POST",
    headers: { "content-type": "application/json", ...headers },
    body,
  });
const description = await (await fetch("openapi.json")).json();
const root = new URL(".", location.href);
let token = "";

function schemaOf(operation) {
  const { schema } = operation.requestBody.content["application/json"];
  return description.components.schemas[schema.$ref.split("/").pop()];
}

function pathOf(method) {
  return method.replace(".", "/"); // relative to this page
}

function showMethod() {
  const schema = schemaOf(operations.get(at("method").value));
  const required = schema.required ?? [];
  const example = Object.fromEntries(required.map((name) => [name, schema.properties[name].examples?.[0] ?? ""]));
  const others = Object.keys(schema.properties).filter((name) => !required.includes(name));
  at("request").value = JSON.stringify(example, null, 2);
  at("more").textContent = others.length ? `Optional fields: ${others.join(", ")}.` : "";
  showCommand();
}

function encodedVhost() {
  return encodeURIComponent(at("vhost").value).replaceAll("'", "%27");
}

function showCommand() {
  const body = at("request").value.replace(/\s*\n\s*/g, " ").replaceAll("'", "'\\''");
  const url = new URL(pathOf(at("method").value), root);
  const vhost = encodedVhost() && `-H 'syb-vhost: ${encodedVhost()}' `;
  at("curl").textContent = `curl -H "Authorization: Bearer $TOKEN" ${vhost}${url} --json '${body}'`;
}

async function showResponse(work) {
  at("status").textContent = "…";
  at("response").textContent = "";
  try {
    const response = await work();
    const text = await response.text();
    at("status").textContent = response.status;
    at("response").textContent = text && JSON.stringify(JSON.parse(text), null, 2);
  } catch (error) {
    at("status").textContent = error.message;
  }
}

at("login").addEventListener("submit", async (event) => {
  event.preventDefault();
  const given = Object.fromEntries(new FormData(event.target));
  try {
    const response = await (await send("login", JSON.stringify(given))).json();
    token = response.token ?? "";
    at("session").textContent = token ? `${given.username} is logged in.` : response.message;
  } catch (error) {
    at("session").textContent = error.message;
  }
});
at("call").addEventListener("submit", (event) => {
  event.preventDefault();
  const headers = {
    ...(token ? { authorization: `Bearer ${token}` } : {}),
    ...(encodedVhost() ? { "syb-vhost": encodedVhost() } : {}),
  };
  showResponse(() => send(pathOf(at("method").value), at("request").value, headers));
});
at("method").addEventListener("change", showMethod);
at("request").addEventListener("input", showCommand);
at("vhost").addEventListener("input", showCommand);

const operations = new Map();
for (const { post } of Object.values(description.paths)) {
  if (!/^\w+\.\w+$/.test(post?.operationId)) continue; // an alternative route to a listed method
  operations.set(post.operationId, post);
  const [service, name] = post.operationId.split(".");
  let group = at("method").querySelector(`[label="${service}"]`);
  if (!group) {
    group = document.createElement("optgroup");
    group.label = service;
    at("method").append(group);
  }
  group.append(new Option(name, post.operationId));
}
at("method").value = "Queues.ListQueues";
showMethod();
