// Single sign-on, with a real issuer and a real gateway. The tests run in order.

/** @import { AddressInfo } from "node:net" */
/** @import { Page } from "playwright-core" */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { createInterface } from "node:readline";
import { after, describe, it } from "node:test";
import { fileURLToPath } from "node:url";
import { browser, button, card, go, incidents, logIn, open, see, seeRow } from "./browser.js";
import { Cluster, until } from "./cluster.js";

const cluster = new Cluster();
const { s3 } = (await cluster.up("--secure --mount mnt --datanodes 3 --code 2+1 --s3 127.0.0.1:0")).ready;
const { url } = cluster.console;

const free = createServer().listen(0, "127.0.0.1");
await once(free, "listening");
const { port } = /** @type {AddressInfo} */ (free.address());
await once(free.close(), "close");
const issuerUrl = `http://127.0.0.1:${port}`;
const script = fileURLToPath(new URL("oidc/issuer.js", import.meta.url));
const options = [script, `${port}`, `${cluster.root}/keys.json`, "RS256", `${url}/`];
const issuer = spawn("node", options, { stdio: ["ignore", "pipe", "inherit"] });
for await (const line of createInterface(issuer.stdout)) if (line === "ready") break;

const home = { Effect: "Allow", Action: "s3:*Object", Resource: "arn:aws:s3:::demo/${jwt:preferred_username}/*" };
const listing = { Effect: "Allow", Action: "s3:ListBucket", Resource: "arn:aws:s3:::demo" };
const Condition = { "ForAnyValue:StringEquals": { "jwt:groups": "contractors" } };
const denial = { Effect: "Deny", Action: "s3:PutObject", Resource: "arn:aws:s3:::demo/*/payroll/*", Condition };
const Statement = [home, listing, denial];
writeFileSync(`${cluster.root}/homes.json`, JSON.stringify({ Version: "2012-10-17", Statement }));
writeFileSync(`${cluster.root}/secret`, "web s3cret+%\n");
for (const line of [
  `issuer sso ${issuerUrl} --client-id web --client-secret-file secret`,
  "policy homes homes.json",
  "role home --policy homes --issuer sso --token-group staff --token-group ops",
  "role many --policy homes --issuer sso --subject many-*",
  "role ops --admin --issuer sso --token-group ops",
  "role wall --viewer --issuer sso --token-group wall",
])
  cluster.ask(`iam set ${line}`);
await until(async () => (await (await fetch(`${url}/api/logins`)).json()).issuers.length > 0);

/** @param {string} account */
async function logInAs(account) {
  const page = await open(url, s3.endpoint, issuerUrl);
  await button(page, "Log in with sso").click();
  await page.locator("[name=login]").fill(account);
  await page.locator("[name=password]").fill("any");
  await button(page, "Sign-in").click();
  await button(page, "Continue").click();
  return page;
}

/** @type {(page: Page, prefix: string) => Promise<void>} */
async function upload(page, prefix) {
  await page.goto(`${url}/#/objects?${new URLSearchParams({ name: "demo", prefix })}`);
  await page.waitForFunction((key) => document.querySelector("main")?.dataset.key?.endsWith(key), prefix);
  const chooser = page.waitForEvent("filechooser");
  await button(page, "Upload files").click();
  await (await chooser).setFiles({ name: "notes.txt", mimeType: "text/plain", buffer: Buffer.from("notes") });
}

describe("single sign-on", () => {
  after(async () => {
    issuer.kill();
    await browser.close();
    await cluster.stop();
  });

  it("makes an admin of a group's member, until the role is deleted", async () => {
    const page = await logInAs("ops-ann");
    await go(page, "Audit log");
    await seeRow(page, "sso:ops-ann", "log in");
    assert.equal(new URL(page.url()).search, "");
    await page.getByLabel("Role").selectOption("Objects: home");
    await seeRow(page, "demo");
    await page.getByLabel("Role").selectOption("Cluster");
    await go(page, "Volumes");
    cluster.ask("iam delete role ops");
    await page.getByRole("heading", { name: "Buckets", level: 1 }).waitFor();
  });

  it("gives a viewer no changes, and a stranger nothing", async () => {
    const page = await logInAs("wall-bob");
    await go(page, "Volumes");
    const authorization = `Bearer ${await page.evaluate(() => localStorage.getItem("holdfast-session"))}`;
    const post = (/** @type {string} */ name, /** @type {object} */ body) =>
      fetch(`${url}/api/${name}`, { method: "POST", headers: { authorization }, body: JSON.stringify(body) });
    assert.equal((await post("change", { action: "take_snapshot", volume: "demo", name: "a" })).status, 403);
    assert.equal((await post("presign", { method: "GET", role: "home" })).status, 401);
    await see(await logInAs("guests-eve"), /No role gives access .* "guests-eve"/);
  });

  it("browses objects with the policies of a role and the claims of the token", async () => {
    const page = await logInAs("staff-cat");
    await seeRow(page, "demo");
    await upload(page, "cat/payroll/");
    await see(card(page, "Objects"), "notes.txt");
    await upload(page, "ann/");
    await see(card(page, "Uploads"), /access denied/i);
  });

  it("applies the denial of a group to a person whose groups the issuer has left out", async () => {
    const page = await logInAs("many-dan");
    await seeRow(page, "demo");
    await upload(page, "dan/");
    await see(card(page, "Objects"), "notes.txt");
    await upload(page, "dan/payroll/");
    await see(card(page, "Uploads"), /access denied/i);
  });

  it("refuses a code that another tab has asked for", async () => {
    await see(await open(`${url}/?code=stolen&state=other`), "not begun in this tab");
  });

  it("keeps local users while the issuer is down", async () => {
    issuer.kill();
    const page = await open(url);
    await button(page, "Cluster").click();
    await logIn(page, cluster.user("add local --admin"));
    await go(page, "Audit log");
    assert.deepEqual(incidents, []);
  });
});
