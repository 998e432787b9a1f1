// A real OpenID Connect provider on loopback: node provider.js PORT TLS_DIRECTORY REDIRECT_URI SCOPES
// Each start makes a new signing key. Whoever presses the button of its login page is "ann" of the group "ops".
import { generateKeyPairSync } from "node:crypto";
import { readFileSync } from "node:fs";
import { createServer } from "node:https";
import Provider from "oidc-provider";

const [port, directory, redirectUri, scope] = process.argv.slice(2);
const RESOURCE = "urn:sybline";
const service = { client_secret: "secret", grant_types: ["client_credentials"], response_types: [] };
const provider = new Provider(`https://127.0.0.1:${port}`, {
  jwks: { keys: [generateKeyPairSync("rsa", { modulusLength: 2048 }).privateKey.export({ format: "jwk" })] },
  clients: [
    { client_id: "short", ...service },
    { client_id: "long", ...service },
    {
      client_id: "console",
      client_secret: "se:cr+et",
      grant_types: ["authorization_code", "refresh_token"],
      redirect_uris: [redirectUri],
    },
  ],
  pkce: { required: () => true },
  issueRefreshToken: () => true,
  rotateRefreshToken: true,
  extraTokenClaims: (_, token) => (token.accountId ? { groups: ["ops"] } : {}),
  renderError: (context, error) => {
    context.body = error;
  },
  features: {
    devInteractions: { enabled: false }, // Its pages load fonts from the internet.
    clientCredentials: { enabled: true },
    resourceIndicators: {
      defaultResource: () => RESOURCE,
      useGrantedResource: () => true,
      getResourceServerInfo: (_context, _resource, client) => ({
        scope,
        audience: "sybline",
        accessTokenFormat: "jwt",
        accessTokenTTL: client.clientId === "long" ? 3600 : 12,
      }),
    },
  },
});

async function interact(request, response) {
  if (request.method === "GET")
    return response.setHeader("content-type", "text/html").end("<form method=post><button>I am Ann</button></form>");
  const grant = new provider.Grant({ accountId: "ann", clientId: "console" });
  grant.addOIDCScope("openid");
  const result = { login: { accountId: "ann" }, consent: { grantId: await grant.save() } };
  return provider.interactionFinished(request, response, result);
}

const tls = { cert: readFileSync(`${directory}/cert.pem`), key: readFileSync(`${directory}/key.pem`) };
const serve = provider.callback();
createServer(tls, (request, response) =>
  (request.url.startsWith("/interaction/") ? interact : serve)(request, response),
).listen(port, "127.0.0.1");
