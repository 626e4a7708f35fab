// The object browser, with a real gateway. The tests run in order.

/** @import { Locator } from "playwright-core" */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import { mkdirSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import { after, describe, it } from "node:test";
import {
  browser,
  button,
  card,
  confirm,
  incidents,
  isUncut,
  logIn,
  open,
  see,
  seeRow,
  watchDownloads,
} from "./browser.js";
import { Cluster, until } from "./cluster.js";

const MARKUP = '<img src=x onerror="document.title=1">';
const PAGE = "<script>document.title = 'rendered'</script>";

const cluster = new Cluster();
const { s3 } = (await cluster.up("--mount mnt --asyncdirs --datanodes 3 --code 2+1 --s3 127.0.0.1:0 --bucket other"))
  .ready;
const writer = cluster.ask("s3 key create writer --buckets demo");
const reader = cluster.ask("s3 key create reader --buckets demo --read-only");
const { url } = cluster.console;
const page = await open(url, s3.endpoint);
const nextDownload = await watchDownloads(page, cluster.root);
// Drawing takes most of the time.
await page.setViewportSize({ width: 660, height: 480 });
const [objects, uploads, large] = [card(page, "Objects"), card(page, "Uploads"), `${cluster.root}/large.mp4`];

/**
 * A request with the key of `up`: a PUT if there is a body.
 * @type {(path: string, body?: string) => string}
 */
function curl(path, body) {
  const options =
    "-q -fsS --noproxy * --aws-sigv4 aws:amz:us-east-1:s3 -H x-amz-content-sha256:UNSIGNED-PAYLOAD -u".split(" ");
  options.push(`${s3.access_key_id}:${s3.secret_access_key}`, ...(body ? ["-XPUT", "--data-binary", body] : []));
  return execFileSync("curl", [...options, s3.endpoint + path], { encoding: "utf8" });
}

/** @param {{ access_key_id: string, secret_access_key: string }} key */
async function logInWith(key) {
  await page.getByLabel("Access key ID").fill(key.access_key_id);
  await page.getByLabel("Secret access key").fill(key.secret_access_key);
  await page.keyboard.press("Enter");
}

/** @type {(name: string, body?: object) => Promise<Response>} */
async function api(name, body) {
  const authorization = `Bearer ${await page.evaluate(() => localStorage.getItem("holdfast-session"))}`;
  return fetch(`${url}/api/${name}`, {
    method: body ? "POST" : "GET",
    headers: { authorization },
    body: JSON.stringify(body),
  });
}

/** @param {string} prefix */
async function visit(prefix, name = "demo") {
  await page.goto(`${url}/#/objects?${new URLSearchParams({ name, prefix })}`);
  await page.waitForFunction((key) => document.querySelector("main")?.dataset.key?.endsWith(key), `/${name}/${prefix}`);
}

/** @param {string} hasText */
const row = (hasText) => page.locator("tbody tr").filter({ hasText });

/** @type {(name: string, text: string) => { name: string, mimeType: string, buffer: Buffer }} */
const file = (name, text) => ({ name, mimeType: "text/html", buffer: Buffer.from(text) });

/** @param {Parameters<Locator["setInputFiles"]>[0]} files */
async function upload(files, label = "Upload files") {
  const [chooser] = await Promise.all([page.waitForEvent("filechooser"), button(page, label).click()]);
  await chooser.setFiles(files);
}

/** @param {string} outcome */
async function finish(outcome) {
  await see(uploads, outcome);
  await button(uploads, "Clear").click();
  await uploads.waitFor({ state: "detached" });
}

/** @param {Locator} of */
async function download(of) {
  await button(of, "Download").click();
  const { url: source, ...saved } = await nextDownload();
  assert.equal(new URL(source).origin, s3.endpoint);
  return saved;
}

/** @param {Locator} of */
async function share(of) {
  await button(of, "Share").click();
  await page.getByLabel("Expires after").selectOption("7 days");
  await page.waitForFunction(() =>
    document.querySelector("dialog")?.querySelector("input")?.value.includes("Expires=604800"),
  );
  const link = await page.getByRole("dialog").getByRole("textbox").inputValue();
  await button(page, "Close").click();
  return link;
}

describe("the object browser", () => {
  after(() => Promise.all([browser.close(), cluster.stop()]));

  it("shows a key its buckets, and nothing of the cluster", async () => {
    await logInWith({ ...writer, secret_access_key: reader.secret_access_key });
    await see(page, "Wrong access key ID or secret");
    await logInWith(writer);
    await seeRow(page, "demo");
    assert.deepEqual(await page.getByRole("link").allInnerTexts(), ["Buckets", "demo"]);
    assert.deepEqual(await (await api("session")).json(), { key: writer.access_key_id, endpoint: s3.endpoint });
    for (const name of ["overview", "volumes", "hosts", "disks", "traffic", "audit", "clients", "snapshots"])
      assert.equal((await api(name)).status, 403, name);
    assert.equal((await api("change", { action: "drain_disk", disk: 1 })).status, 403);
    for (const wanted of [{ method: "DELETE" }, { method: "GET", query: { policy: "" } }])
      assert.equal((await api("presign", { bucket: "demo", ...wanted })).status, 400);
    await page.getByLabel("Path").fill("other");
    await page.keyboard.press("Enter");
    await see(objects, "Access denied");
  });

  it("gets CORS only for its own requests and host", async () => {
    const signed = (await (await api("presign", { method: "GET", bucket: "demo" })).json()).url;
    /** @type {(target: string, origin: string) => Promise<string | null>} */
    const granted = async (target, origin) =>
      (await fetch(target, { headers: { origin } })).headers.get("access-control-allow-origin");
    assert.equal(await granted(signed, url), url);
    assert.equal(await granted(signed, "http://other.example"), null);
    assert.equal(await granted(`${s3.endpoint}/demo?x-id=console`, url), null);
  });

  it("pages and searches a folder", async () => {
    mkdirSync(`${cluster.mount}/many`);
    for (let index = 100; index < 205; index++) writeFileSync(`${cluster.mount}/many/a+ ${index}`, "");
    await visit("");
    await objects.getByRole("link", { name: "many/" }).click();
    // Queries by role are slow on a full page.
    const press = (/** @type {string} */ hasText) => page.locator("button", { hasText }).dispatchEvent("click");
    for (const view of ["Current", "Versions"]) {
      await press(view);
      await row("a+ 199").waitFor();
      await press("Next");
      await row("a+ 204").waitFor();
      assert.equal(await row("a+").count(), 5);
    }
    await press("Previous");
    await row("a+ 100").waitFor();
    await press("Current");
    await row("a+ 199").waitFor();
    await press("Next");
    await row("a+ 204").waitFor();
    for (let index = 100; index < 105; index++)
      renameSync(`${cluster.mount}/many/a+ ${index + 100}`, `${cluster.mount}/many/a+ ${index}`);
    await press("Reload");
    await row("a+ 199").waitFor();
    await page.locator("[type=search]").fill("a+ 103");
    await until(async () => (await row("a+").count()) === 1);
    await row("a+ 103").waitFor();
  });

  it("uploads in parts, shows the progress, and repeats a lost part", async () => {
    writeFileSync(large, randomBytes(17 << 20));
    await visit("");
    await page.route(/partNumber=2/, (route) => see(uploads, "16 MiB of 17 MiB").then(() => route.abort()), {
      times: 1,
    });
    await upload(large);
    await finish("1 of 1 done");
    assert.ok(readFileSync(`${cluster.mount}/large.mp4`).equals(readFileSync(large)));
    const { headers } = await fetch(await share(row("large.mp4")), { headers: { range: "bytes=0-0" } });
    assert.equal(headers.get("content-type"), "video/mp4");
  });

  it("leaves no parts of a cancelled upload", async () => {
    await button(page, "New folder").click();
    await confirm(page, "Create", { Name: "new" });
    await objects.getByRole("link", { name: "new/" }).click();
    await see(objects, "This folder is empty");
    await page.route(/partNumber=1/, () => undefined);
    await upload(large);
    await see(uploads, "1 MiB of 17 MiB");
    assert.match(curl("/demo?uploads="), /new\/large/);
    await button(uploads, "Cancel").click();
    await finish("cancelled");
    assert.doesNotMatch(curl("/demo?uploads="), /large/);
    await page.unrouteAll();
  });

  it("uploads a folder", async () => {
    mkdirSync(`${cluster.root}/tree/sub`, { recursive: true });
    writeFileSync(`${cluster.root}/tree/sub/empty`, "");
    await upload(`${cluster.root}/tree`, "Upload folder");
    await finish("1 of 1 done");
    assert.equal(curl("/demo/new/tree/sub/empty"), "");
  });

  it("keeps hostile names as text, and resolves none as a path", async () => {
    const names = [MARKUP, "a%2F+b&c#d?'é", "..", "x\u202efdp\u0001.exe"];
    await visit(`${MARKUP}/..//`);
    await upload(names.map((name) => file(name, name)));
    await finish("4 of 4 done");
    for (const name of names.slice(0, 3)) assert.equal((await download(row(name))).text, name);
    assert.deepEqual(await download(row("x\\u202efdp\\u0001.exe")), { name: "x_fdp_.exe", text: names[3] });
    assert.equal(await (await fetch(await share(row(MARKUP)))).text(), MARKUP);
    assert.equal(await page.locator("main img").count(), 0);
  });

  it("asks before it replaces, and downloads and shares versions without rendering them", async () => {
    curl("/demo?versioning=", "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>");
    curl("/demo/site/index.html", "first");
    await visit("site/");
    await upload(file("index.html", PAGE));
    await see(uploads, "already exists");
    assert.equal(curl("/demo/site/index.html"), "first");
    await button(uploads, "Replace").click();
    await finish("1 of 1 done");
    await button(page, "Versions").click();
    assert.deepEqual(await download(row("current")), { name: "index.html", text: PAGE });
    assert.equal(await (await fetch(await share(row("index.html").nth(1)))).text(), "first");
    assert.equal(await page.title(), "demo · Holdfast");
  });

  it("promises no undo while versioning is suspended, and calls no older version restored", async () => {
    const setVersioning = (/** @type {string} */ status) =>
      curl("/demo?versioning=", `<VersioningConfiguration><Status>${status}</Status></VersioningConfiguration>`);
    curl("/demo/drafts/a", "older");
    setVersioning("Suspended");
    curl("/demo/drafts/a", "deleted");
    await visit("drafts/");
    await button(row("a"), "Delete").click();
    await see(page.getByRole("dialog"), "Versioning is suspended, so this deletes it permanently");
    await confirm(page, "Delete");
    await see(objects, "This folder is empty");
    await button(page, "Versions").click();
    await button(page, "Undelete").click();
    await see(page, "It may be older than the one that was deleted");
    assert.equal(curl("/demo/drafts/a"), "older");
    setVersioning("Enabled");
  });

  it("deletes and undeletes, and shows the retention that forbids a deletion", async () => {
    const rule = "<Rule><DefaultRetention><Mode>GOVERNANCE</Mode><Days>1</Days></DefaultRetention></Rule>";
    curl("/demo/notes/a", "free");
    curl(
      "/demo?object-lock=",
      `<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>${rule}</ObjectLockConfiguration>`,
    );
    curl("/demo/notes/a", "retained");
    await visit("notes/");
    await button(row("a"), "Delete").click();
    await see(page.getByRole("dialog"), "You can undo this");
    await confirm(page, "Delete");
    await see(objects, "This folder is empty");
    await button(page, "Versions").click();
    assert.ok(await isUncut(button(page, "Undelete")));
    await button(page, "Undelete").click();
    await see(page, "Restored notes/a");
    assert.equal(curl("/demo/notes/a"), "retained");
    await button(row("current"), "Retention").click();
    await see(page, "GOVERNANCE retention until");
    await button(page, "Close").click();
    await button(row("current"), "Delete").click();
    await confirm(page, "Delete permanently");
    await see(page.getByRole("dialog"), "Object Lock");
    await button(page, "Cancel").click();
    await button(row("4 B"), "Delete").click();
    await confirm(page, "Delete permanently");
    await row("4 B").waitFor({ state: "detached" });
    assert.equal(curl("/demo?prefix=notes&versions=").match(/<Version>/g)?.length, 1);
  });

  it("obeys a read-only key, a policy and a revocation", async () => {
    const denial = { Effect: "Deny", Principal: "*", Action: "s3:GetObject", Resource: "arn:aws:s3:::demo/site/*" };
    curl("/demo?policy=", JSON.stringify({ Version: "2012-10-17", Statement: [denial] }));
    await button(page, "Log out").click();
    await logInWith(reader);
    await seeRow(page, "demo");
    await visit("site/");
    await upload(file("refused", ""));
    await finish("Access denied for s3:PutObject");
    await button(row("index.html"), "Delete").click();
    await confirm(page, "Delete");
    await see(page, "Access denied for s3:DeleteObject");
    await button(page, "Cancel").click();
    await button(row("index.html"), "Download").click();
    await see(page, "Cannot download site/index.html: access denied");
    const signed = (await (await api("presign", { method: "GET" })).json()).url;
    cluster.ask("s3 key revoke reader");
    await until(async () => !(await fetch(signed)).ok);
    await button(page, "Reload").click();
    await see(page, "it may have been revoked");
  });

  it("signs nothing for the console's own users", async () => {
    await button(page, "Cluster").click();
    await logIn(page, cluster.user("add ops --admin"));
    await card(page, "Health").waitFor();
    assert.equal((await api("presign", { method: "GET" })).status, 403);
  });

  it("shows an admin who has requested what, and who has added a user", async () => {
    /** @type {(search: string, actor: RegExp) => Promise<unknown>} */
    const recorded = (search, actor) =>
      until(async () => actor.test(await (await api(`audit?${new URLSearchParams({ search })}`)).text()));
    for (const action of ["upload demo/", "download demo/", "share demo/", "delete demo/notes/a"])
      await recorded(action, /S3 key writer/);
    await recorded("add admin 'ops'", /local user root/);
  });

  it("has caused no script error, policy violation or request to another site", () => assert.deepEqual(incidents, []));
});
