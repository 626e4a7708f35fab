// An OpenID Connect issuer on loopback: `node issuer.js PORT KEYS.json [ALGORITHM [CONSOLE_URL]]`. The first key of that file signs.
// A subject has the form GROUP-NAME. Programs are clients with that ID; people log in through the client "holdfast", with any password.
// An account is disabled while a file with its name exists beside the keys.

import { createPrivateKey, generateKeyPairSync, randomUUID } from "node:crypto";
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { dirname } from "node:path";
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

const claimsOf = (sub) => ({ groups: [sub.split("-")[0]], preferred_username: sub.split("-")[1] });

const provider = new Provider(`http://127.0.0.1:${port}`, {
  jwks: { keys: JSON.parse(readFileSync(keysFile, "utf8")) },
  clients: [...CLIENTS.map(client), people],
  claims: { openid: ["sub"], groups: ["groups"], profile: ["preferred_username"] },
  conformIdTokenClaims: false,
  findAccount: (_, sub) =>
    existsSync(`${dirname(keysFile)}/${sub}`)
      ? undefined
      : { accountId: sub, claims: () => ({ sub, ...claimsOf(sub) }) },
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
provider.listen(Number(port), "127.0.0.1", () => console.log("ready"));
