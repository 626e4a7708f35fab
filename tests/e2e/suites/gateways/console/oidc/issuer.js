// An OpenID Connect issuer on loopback: `node issuer.js PORT KEYS.json [ALGORITHM [CONSOLE_URL]]`. The first key of that file signs.
// A subject has the form GROUP-NAME. Programs are clients with that ID; people log in through the client "holdfast", with any password.
// The client "web" has a secret, which it must send in a header, and "tv" one for the form. The device flow of "tv" must use PKCE.
// The ID tokens of both lack the groups, which are at the UserInfo endpoint. The group "many" is too large for any token.
// An account is disabled while a file with its name exists beside the keys.

import { createHash, createPrivateKey, generateKeyPairSync, randomUUID } from "node:crypto";
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { dirname } from "node:path";
import { text } from "node:stream/consumers";
import Provider from "oidc-provider";

const [port, keysFile, algorithm = "RS256", consoleUrl = "http://127.0.0.1/"] = process.argv.slice(2);
const CLIENTS = ["staff-ann", "staff-bob", "guests-eve"];

if (!existsSync(keysFile)) {
  // Node 20 deadlocks if it collects the generator while it exports the generated key object, so the key goes through PEM.
  const privateKeyEncoding = { type: "pkcs8", format: "pem" };
  const { privateKey } = algorithm.startsWith("ES")
    ? generateKeyPairSync("ec", { namedCurve: "P-256", privateKeyEncoding })
    : generateKeyPairSync("rsa", { modulusLength: 2048, privateKeyEncoding });
  const key = createPrivateKey(privateKey).export({ format: "jwk" });
  writeFileSync(keysFile, JSON.stringify([{ ...key, kid: randomUUID() }]));
}

const client = (id) => ({
  client_id: id,
  client_secret: "secret",
  grant_types: ["client_credentials"],
  redirect_uris: [],
  response_types: [],
  id_token_signed_response_alg: algorithm,
});

const people = {
  client_id: "holdfast",
  token_endpoint_auth_method: "none",
  grant_types: ["authorization_code", "refresh_token", "urn:ietf:params:oauth:grant-type:device_code"],
  redirect_uris: [consoleUrl],
  id_token_signed_response_alg: algorithm,
};

const confidential = (id) => ({
  ...people,
  client_id: id,
  client_secret: `${id} s3cret+%`,
  token_endpoint_auth_method: "client_secret_basic",
});

function claimsOf(sub) {
  const [group, preferred_username] = sub.split("-");
  if (group === "many") return { hasgroups: true, preferred_username };
  return { groups: [group], realm_access: { roles: [group] }, preferred_username };
}

function accountOf(context, sub) {
  const isThin = (use) => use === "id_token" && context.oidc.client.clientId !== people.client_id;
  return { accountId: sub, claims: (use) => ({ sub, ...(isThin(use) ? {} : claimsOf(sub)) }) };
}

const provider = new Provider(`http://127.0.0.1:${port}`, {
  jwks: { keys: JSON.parse(readFileSync(keysFile, "utf8")) },
  clients: [...CLIENTS.map(client), people, confidential("web"), confidential("tv")],
  claims: { openid: ["sub"], groups: ["groups", "hasgroups", "realm_access"], profile: ["preferred_username"] },
  conformIdTokenClaims: false,
  findAccount: (context, sub) => (existsSync(`${dirname(keysFile)}/${sub}`) ? undefined : accountOf(context, sub)),
  features: {
    deviceFlow: { enabled: true },
    clientCredentials: { enabled: true },
    resourceIndicators: {
      getResourceServerInfo: (_, audience) => ({
        audience,
        scope: "",
        accessTokenFormat: "jwt",
        jwt: { sign: { alg: algorithm } },
      }),
    },
  },
  extraTokenClaims: (_, token) => claimsOf(token.clientId),
  formats: {
    customizers: {
      jwt: (context, _, jwt) => Object.assign(jwt.payload, JSON.parse(context.get("x-claims") || "{}")),
    },
  },
  ttl: { ClientCredentials: 600 },
});
// Its pages would load a font from the internet.
provider.use(async (context, next) => {
  await next();
  if (typeof context.body === "string") context.body = context.body.replaceAll(/@import url\(.*?\);/g, "");
});
// The library accepts a secret in either place, and ignores PKCE in the device flow. Other issuers are stricter.
const challenges = new Map();
provider.use(async (context, next) => {
  if (context.method !== "POST" || !["/token", "/device/auth"].includes(context.path)) return next();
  const form = Object.fromEntries(new URLSearchParams(await text(context.req)));
  const refuse = (error) => Object.assign(context, { status: 400, body: { error } });
  const proof = form.code_verifier && createHash("sha256").update(form.code_verifier).digest("base64url");
  const begins = context.path === "/device/auth";
  if (form.client_id === (form.client_secret ? "web" : "tv")) return refuse("invalid_client");
  if (begins && form.client_id === "tv" && form.code_challenge_method !== "S256") return refuse("invalid_request");
  if (form.device_code && proof !== challenges.get(form.device_code)) return refuse("invalid_grant");
  context.req.body = form;
  await next();
  if (begins && form.client_id === "tv") challenges.set(context.body.device_code, form.code_challenge);
  // A client would wait for 5 s between its requests.
  if (begins) context.body.interval = 1;
});
provider.listen(Number(port), "127.0.0.1", () => console.log("ready"));
