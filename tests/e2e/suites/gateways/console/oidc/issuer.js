// An OpenID Connect issuer on loopback: `node issuer.js PORT KEYS.json`. The first key of that file signs.
// A client's ID is the subject of its tokens, and the part of the ID before a "-" is its group.

import { createPrivateKey, generateKeyPairSync, randomUUID } from "node:crypto";
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import Provider from "oidc-provider";

const [port, keysFile, algorithm = "RS256"] = process.argv.slice(2);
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

new Provider(`http://127.0.0.1:${port}`, {
  jwks: { keys: JSON.parse(readFileSync(keysFile, "utf8")) },
  clients: CLIENTS.map(client),
  features: {
    devInteractions: { enabled: false },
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
  extraTokenClaims: (context, token) => ({
    groups: [token.clientId.split("-")[0]],
    preferred_username: token.clientId.split("-")[1],
  }),
  formats: {
    customizers: {
      jwt: (context, _, jwt) => Object.assign(jwt.payload, JSON.parse(context.get("x-claims") || "{}")),
    },
  },
  ttl: { ClientCredentials: 600 },
}).listen(Number(port), "127.0.0.1", () => console.log("ready"));
