// An admin's work in an open cluster. The tests run in order, and share the cluster and the page.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { after, describe, it } from "node:test";
import { browser, button, card, confirm, go, incidents, isUncut, open, refreshes, see, seeRow } from "./browser.js";
import { Cluster, until } from "./cluster.js";

const MARKUP = `<img src=x onerror="alert('&amp;')">`;

const cluster = new Cluster();
await cluster.up("--open --mount mnt --datanodes 4 --code 2+2");
cluster.ask("cluster set --balance off");
const page = await open(cluster.console.login_url);
const [data, file] = [randomBytes(8 << 20), `${cluster.mount}/data`];

/** A disk may count as slow, because other tests use the same one. */
async function isHealthy() {
  /** @type {{ problems: { kind: string, grade: string }[] }} */
  const { problems } = cluster.ask("status");
  const faults = problems.filter((it) => it.grade !== "healthy");
  const verdict = await card(page, "Health").getByRole("heading").innerText();
  return faults.every((it) => it.kind === "slow_disk") && verdict === (faults.length ? "Degraded" : "Healthy");
}

describe("an admin", () => {
  after(() => Promise.all([browser.close(), cluster.stop()]));

  it("logs in with the link, which leaves the address bar", async () => {
    await until(isHealthy);
    assert.equal(page.url(), `${cluster.console.url}/#/overview`);
  });

  it("creates a volume, after correcting a mistake", async () => {
    await go(page, "Volumes");
    await button(page, "Create volume").click();
    await confirm(page, "Create volume", { Name: MARKUP, "Erasure code": "2+2", Quota: "1.5" });
    await see(page.getByRole("alert"), `Invalid volume name '${MARKUP}'`);
    await confirm(page, "Create volume", { Name: "photos" });
    await seeRow(page, "photos", "2+2", "1.5 GiB");
    assert.equal(cluster.ask("volume show photos").quota_bytes, 1.5 * 2 ** 30);
  });

  it("sorts and searches with the keyboard, undisturbed by refreshes", async () => {
    const names = async () => String(await page.locator("tbody a").allInnerTexts());
    await page.getByRole("dialog").waitFor({ state: "detached" });
    await button(page, "Name").press("Enter");
    await until(async () => (await names()) === "photos,demo");
    await page.keyboard.type("/do");
    await page.keyboard.press("ArrowLeft");
    await refreshes(page, 2);
    await page.keyboard.type("em");
    await until(async () => (await names()) === "demo");
    await page.reload();
    assert.equal(await page.getByRole("searchbox").inputValue(), "demo");
  });

  it("sees reads and writes in the charts", async () => {
    await go(page, "Overview");
    await until(async () => {
      writeFileSync(file, data);
      cluster.run("sync mnt");
      cluster.ask("fsck demo --verify-data");
      const text = (await card(page, "Throughput").innerText()) + (await card(page, "Mean latency").innerText());
      return /Read [\d.]+ .iB\/s\s+Write [\d.]+ .iB\/s.*Read \d.*Write \d/s.test(text);
    });
  });

  it("takes a snapshot, and sees markup in names as text", async () => {
    mkdirSync(`${cluster.mount}/${MARKUP}`);
    cluster.ask("quota set --size 3M", `demo/${MARKUP}`);
    cluster.ask("volume set demo --trash 7d --ops-limit 90000");
    cluster.ask("snapshot schedule demo yearly --every 365d --keep 1");
    await until(() => cluster.ask("snapshot list demo").length);
    await go(page, "Volumes", "demo");
    for (const text of ["0 items, 0 B, kept for 7 d", "90,000/s", "no retained version"])
      await see(card(page, "Protection and limits"), text);
    await seeRow(page, "schedule 'yearly'");
    cluster.ask("snapshot create demo elsewhere");
    await seeRow(page, "elsewhere", "manual");
    await button(page, "Take snapshot").click();
    await confirm(page, "Take snapshot", { Name: "a/b" });
    await see(page, "The name must be a file name");
    await confirm(page, "Take snapshot", { Name: MARKUP });
    await see(card(page, "Snapshots"), MARKUP);
    await seeRow(page, `/${MARKUP}`, "directory", "3 MiB");
    assert.equal(await page.locator("img[src=x]").count(), 0);
    assert.ok(readFileSync(`${cluster.mount}/.snapshots/${MARKUP}/data`).equals(data));
    await go(page, "Audit log");
    await seeRow(page, `take snapshot '${MARKUP}' of volume 'demo'`, "done");
  });

  it("finds out what uses the space", async () => {
    cluster.ask("trash rule --unused 30d", `demo/${MARKUP}`);
    await go(page, "Volumes", "demo");
    await see(card(page, "Protection and limits"), `/${MARKUP} after 30 d`);
    const grown = `${cluster.mount}/${MARKUP}/grown`;
    writeFileSync(grown, randomBytes(1.25 * 2 ** 20));
    await page.getByLabel("Directory").fill(MARKUP);
    await page.getByLabel("Days ahead").fill("31");
    await refreshes(page, 2);
    await page.keyboard.press("Enter");
    await see(card(page, "Due for purge"), "1.2 MiB");
    await page.getByLabel("Snapshot names").fill(MARKUP);
    await button(page, "Growth since").click();
    await see(card(page, "Growth since the snapshot"), "+1.2 MiB");
    cluster.ask("snapshot create demo grown");
    writeFileSync(grown, randomBytes(1.25 * 2 ** 20), { flag: "r+" });
    await page.getByLabel("Snapshot names").fill(`${MARKUP}, grown`);
    await button(page, "Space if deleted").click();
    await see(card(page, "Deleting would free"), "1.2 MiB");
    cluster.ask("snapshot delete --yes demo grown");
    cluster.ask("trash rule --remove", `demo/${MARKUP}`);
    await page.getByLabel("Directory").fill("");
    await button(page, "By age").click();
    await see(card(page, "Usage"), "0-1 days");
    await page.getByLabel("Tests of find").fill("-name '<*' -o -name data");
    await button(page, "Find files").click();
    await see(card(page, "Files"), `/${MARKUP}`);
    await seeRow(page, "/data", "standard");
    await page.getByLabel("Tests of find").fill("-size big");
    await button(page, "Find files").click();
    await see(card(page, "Files"), "expected a size");
  });

  it("finds out who is busy", async () => {
    await go(page, "Clients");
    await until(async () => {
      writeFileSync(`${cluster.mount}/${MARKUP}/busy`, "x");
      return (await card(page, "Activity").innerText()).includes(`/${MARKUP}`);
    });
  });

  it("sees clients, and wakes a sleeping volume only on request", async () => {
    await go(page, "Clients");
    await seeRow(page, cluster.mount, "demo");
    const snapshots = card(page, "Snapshots");
    await until(async () => {
      // A visit wakes the volume unless the console already knows that it sleeps.
      await go(page, "Clients");
      await until(() => cluster.ask("volume show photos").asleep);
      await refreshes(page, 2);
      await go(page, "Volumes", "photos");
      return (await snapshots.getByText("The volume").innerText()).includes("is asleep");
    });
    let requestsCount = 0;
    page.on("request", (request) => request.url().includes("api/snapshots") && requestsCount++);
    await button(snapshots, "Reload").click();
    await see(snapshots, "The volume has no snapshots");
    await refreshes(page, 2);
    assert.equal(requestsCount, 1);
  });

  it("drains a disk, and watches the cluster degrade and heal when its successor dies", async () => {
    await go(page, "Disks");
    assert.ok(await isUncut(button(page, "Drain disk 1")));
    await button(page, "Drain disk 1").click();
    await button(page, "Cancel").click();
    const successor = await cluster.addDatanode("successor");
    await seeRow(page, "Disk 5", "B/s");
    assert.deepEqual(
      cluster.ask("task list").map((/** @type {{ kind: string }} */ it) => it.kind),
      ["balance"],
    );
    await button(page, "Drain disk 1").click();
    await confirm(page, "Drain disk");
    await seeRow(page, "Disk 1", /draining|drained/);
    await go(page, "Tasks");
    await seeRow(page, "disk 1 of datanode", "done", "100%");
    // Writes avoid a slow disk, so disk 1 may have had no shards to pass on.
    writeFileSync(`${file}.copy`, data);
    cluster.run("sync mnt");

    await cluster.addDatanode("spare");
    await go(page, "Overview");
    // Its columns are for two, one and no more disks, and for unreadable data.
    const matrix = async () => (await card(page, "Redundancy").getByRole("cell").allInnerTexts()).join("|");
    successor.child.kill("SIGKILL");
    await see(card(page, "Health").getByRole("heading"), "Degraded");
    await see(page, /Datanode \d+ .* has been offline .* will be rebuilt/);
    await until(async () => /\|≈ [^|]+\|–\|–$/.test(await matrix()));
    cluster.ask("cluster set --grace 10s");
    await until(isHealthy);
    await until(async () => /^≈ [^|]+\|–\|–\|–$/.test(await matrix()));
  });

  it("sees a replication that is late", async () => {
    cluster.ask("replication create demo photos --every 1s --max-lag 2s");
    await see(page, "start the sender with");
    await go(page, "Volumes", "demo");
    await seeRow(page, "photos", "outgoing", "never", "late");
  });

  it("can use every page on a phone", async () => {
    await page.setViewportSize({ width: 360, height: 720 });
    for (const menu of ["Overview", "Volumes", "Hosts", "Disks", "Clients", "Tasks", "Audit log"]) {
      await go(page, menu);
      await seeRow(page);
      assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 360, menu);
    }
  });

  it("sees which data is in an object store", async () => {
    const other = new Cluster();
    cluster.stoppers.push(() => other.stop());
    const { s3 } = (await other.up("--no-mount --datanodes 3 --code 2+1 --s3 127.0.0.1:0")).ready;
    writeFileSync(`${cluster.root}/key`, `${s3.access_key_id}\n${s3.secret_access_key}`);
    cluster.ask(
      `store add cold ${s3.endpoint}/demo/p --key-file key --volume demo --after 1s --gather 1s --allow-plaintext`,
    );
    await go(page, "Volumes", "demo");
    await seeRow(page, "standard", "2+2 on all disks", "cold after 1 s");
    await seeRow(page, "store cold", /[1-9][\d.]* MiB/);
    await go(page, "Disks");
    await seeRow(page, "cold", "online", s3.endpoint, /[1-9][\d.]* MiB/);
  });

  it("sees the age of the last good backup", async () => {
    cluster.ask("volume create papers");
    cluster.ask("backup schedule papers --store cold --allow-plaintext");
    await go(page, "Tasks");
    await seeRow(page, "papers", "cold", "ok", /\d+ s ago/);
  });

  it("has met no script error, policy violation or request to another site", () => assert.deepEqual(incidents, []));
});
