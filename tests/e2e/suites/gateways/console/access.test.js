// Logins, roles, origins, TLS and outages, in a secure cluster. The tests run in order.

/** @import { AddressInfo } from "node:net" */
/** @import { Page } from "playwright-core" */
import assert from "node:assert/strict";
import { execSync } from "node:child_process";
import { once } from "node:events";
import { createServer, request } from "node:http";
import { after, describe, it } from "node:test";
import { browser, button, card, confirm, go, incidents, logIn, open, see, seeRow } from "./browser.js";
import { Cluster } from "./cluster.js";

const CREATION = { action: "create_volume", name: "forbidden", code: "2+1", quota_bytes: 0, compression: "none" };
const CHANGES = [
  CREATION,
  { action: "take_snapshot", volume: "demo", name: "forbidden" },
  { action: "drain_disk", disk: 1 },
];

const cluster = new Cluster();
const up = await cluster.up("--secure --mount mnt --datanodes 4 --code 2+1");
const { url, login_url, users } = cluster.console;
const [admin, viewer] = [cluster.user("add ops --admin"), cluster.user("add wall")];
const page = await open(url);

/** @param {Page} of */
async function sessionOf(of) {
  await button(of, "Log out").waitFor();
  return { authorization: `Bearer ${await of.evaluate(() => localStorage.getItem("holdfast-session"))}` };
}

/**
 * The status of a request that the console's pages would not send.
 * @type {(path: string, headers: Record<string, string>, body?: unknown) => Promise<number>}
 */
async function status(path, headers, body) {
  const sent = request(url, { path, method: body ? "POST" : "GET", headers, agent: false }).end(JSON.stringify(body));
  const [response] = await once(sent, "response");
  return response.resume().statusCode;
}

function assertUnchanged() {
  assert.equal(cluster.ask("volume list").length, 1);
  assert.deepEqual(cluster.ask("snapshot list demo"), []);
  assert.doesNotMatch(JSON.stringify(cluster.ask("task list")), /"drain"/);
}

describe("the console", () => {
  after(() => Promise.all([browser.close(), cluster.stop()]));

  it("shows and changes nothing without a session", async () => {
    for (const name of ["session", "volumes", "audit"]) assert.equal(await status(`/api/${name}`, {}), 401);
    assert.equal(await status("/api/change", { authorization: `Bearer ${admin.token}` }, CREATION), 401);
    await logIn(page, { name: admin.name, token: viewer.token });
    await see(page, "Wrong user name or token");
  });

  it("accepts its link once, and ends a session at logout", async () => {
    await page.goto(login_url);
    const session = await sessionOf(page);
    await Promise.all([page.waitForResponse(/logout/), button(page, "Log out").click()]);
    assert.equal(await status("/api/session", session), 401);
    await page.goto(login_url);
    await see(page, "This link has expired or was already used");
  });

  it("lets a viewer change nothing, and ends the session of a removed user", async () => {
    await logIn(page, viewer);
    await go(page, "Disks");
    await seeRow(page, "Disk 1");
    assert.equal(await page.getByText(/Drain|Audit log/).count(), 0);
    const session = await sessionOf(page);
    for (const change of CHANGES) assert.equal(await status("/api/change", session, change), 403);
    assert.equal(await status("/api/audit", session), 403);
    assertUnchanged();
    cluster.user("remove wall");
    cluster.user("add wall --admin");
    await button(page, "Log in").waitFor();
  });

  it("refuses other origins and host names, even with an admin's session", async (test) => {
    await logIn(page, admin);
    const session = await sessionOf(page);
    const site = createServer((_, response) => response.end("another site")).listen(0, "127.0.0.1");
    test.after(() => site.close());
    await once(site, "listening");
    const origin = `http://127.0.0.1:${/** @type {AddressInfo} */ (site.address()).port}`;
    assert.equal(await status("/api/change", { ...session, origin }, CREATION), 403);
    assert.equal(await status("/api/change", { ...session, host: "other.example" }, CREATION), 403);

    const other = await browser.newPage();
    await other.goto(origin);
    const sending = { to: `${url}/api/change`, method: "POST", headers: session, body: JSON.stringify(CREATION) };
    await assert.rejects(
      other.evaluate((it) => fetch(it.to, it), sending),
      /Failed to fetch/,
    );
    await other.setContent(`<form method="post" action="${url}/api/change"><button>Send</button></form>`);
    await button(other, "Send").click();
    await see(other, "requests from other origins are refused");
    await other.close();
    assertUnchanged();
  });

  it("has a policy that forbids markup from strings", async () => {
    const other = await browser.newPage();
    assert.match(
      (await other.goto(url))?.headers()["content-security-policy"] ?? "",
      /^default-src 'none'; script-src 'self';/,
    );
    await assert.rejects(
      other.evaluate(() => document.write("<p>")),
      /TrustedHTML/,
    );
    await other.close();
  });

  it("refuses malformed requests", async () => {
    const session = await sessionOf(page);
    for (const body of [
      "text",
      { ...CREATION, code: "0+0" },
      { ...CREATION, quota_bytes: -1 },
      { ...CREATION, name: "x".repeat(17_000) },
    ]) {
      assert.equal(await status("/api/change", session, body), 400);
    }
    assert.equal(await status("/api/volumes?page=-1", session), 400);
    for (const path of ["/../Cargo.toml", "/api/change", "/api/volume?volume=%00"])
      assert.equal(await status(path, session), 404);
  });

  it("acts with its credential, and shows the records of the cluster and its own", async () => {
    await go(page, "Volumes", "demo");
    await button(page, "Take snapshot").click();
    await confirm(page, "Take snapshot", { Name: "audited" });
    await see(card(page, "Snapshots"), "audited");
    await seeRow(page, cluster.mount, "admin");
    await go(page, "Audit log");
    await seeRow(page, "ops", "audited", "console");
    await seeRow(page, "admin", "audited", "cluster");
    await seeRow(page, "wall", "drain disk 1", "denied");
  });

  it("pages a long list", async () => {
    for (let count = 0; count < 25; count++) await status("/api/login", {}, { user: admin.name, token: admin.token });
    await button(page, "Next").click();
    await see(page, /^26–/);
  });

  it("requires TLS beyond loopback", () => {
    assert.match(cluster.run("console --listen 0.0.0.0:0").stderr, /requires it beyond loopback/);
    assert.match(cluster.run("up --no-mount --console 0.0.0.0:0").stderr, /not a loopback address/);
  });

  it("serves HTTPS, is read-only with a viewer credential, and says when its data is stale", async () => {
    execSync("openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=test -out cert.pem -keyout key.pem", {
      cwd: cluster.root,
      stdio: "pipe",
    });
    cluster.ask("credential create watcher --viewer");
    const second = await cluster.start(
      "console --no-link --listen 127.0.0.1:0 --tls-cert cert.pem --tls-key key.pem --credential watcher.pem --users",
      users,
    );
    assert.match(second.ready.url, /^https:/);
    assert.equal(second.ready.login_url, null);
    const other = await open(second.ready.url);
    await logIn(other, admin);
    await go(other, "Volumes", "demo");
    await see(card(other, "Snapshots"), "The console runs with a viewer credential");
    assert.equal(await button(other, "Take snapshot").count(), 0);

    await go(other, "Overview");
    up.child.kill("SIGSTOP");
    await see(other.getByRole("alert"), "Cannot query the volume managers");
    await see(card(other, "Health"), "Unknown");
    up.child.kill("SIGCONT");
    await other.getByRole("alert").waitFor({ state: "detached" });
    await second.stop();
    await see(other.getByRole("alert"), "The console's server does not respond");
  });

  it("has caused no script error, policy violation or request to another site", () => assert.deepEqual(incidents, []));
});
