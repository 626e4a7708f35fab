// A real cluster with a console, in the current directory.

import assert from "node:assert/strict";
import { spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync } from "node:fs";
import { resolve } from "node:path";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

const BINARY = process.env.HOLDFAST_BIN ?? "holdfast";
export const DEADLINE_MS = 120_000;

/** @param {() => unknown} condition */
export async function until(condition) {
  const deadline = Date.now() + DEADLINE_MS;
  while (!(await condition())) {
    assert.ok(Date.now() < deadline, `never true: ${condition}`);
    await sleep(250);
  }
}

export class Cluster {
  root = resolve(mkdtempSync("console-"));
  mount = `${this.root}/mnt`;
  env = { ...process.env, HOLDFAST_SHORT_TIMERS: "1", HOLDFAST_CREDENTIAL: "none", HOLDFAST_VOLMGR: "" };
  console = { url: "", login_url: "", users: "" };
  /** @type {(() => Promise<unknown>)[]} */
  stoppers = [];

  /** @param {string} options */
  async up(options) {
    const up = await this.start(`up --dir data --listen 127.0.0.1:0 --console 127.0.0.1:0 ${options}`);
    this.env.HOLDFAST_VOLMGR = up.ready.volmgr;
    this.env.HOLDFAST_CREDENTIAL = up.ready.credential ?? "none";
    this.console = up.ready.console;
    return up;
  }

  /**
   * Starts a server, and waits until it is ready.
   * @param {string} line
   * @param {string[]} more Arguments that may contain spaces.
   */
  async start(line, ...more) {
    const child = spawn(BINARY, [...line.split(" "), ...more, "--json"], {
      cwd: this.root,
      env: this.env,
      stdio: ["ignore", "pipe", "inherit"],
    });
    const exited = once(child, "exit");
    const stop = async () => child.kill() && child.kill("SIGCONT") && exited;
    this.stoppers.unshift(stop);
    const [first] = await Promise.race([once(createInterface(child.stdout), "line"), exited]);
    assert.equal(typeof first, "string", `${line} has exited`);
    return { child, stop, ready: JSON.parse(first) };
  }

  /**
   * @param {string} line
   * @param {string[]} more
   */
  run(line, ...more) {
    return spawnSync(BINARY, [...line.split(" "), ...more], {
      cwd: this.root,
      env: this.env,
      encoding: "utf8",
      timeout: DEADLINE_MS,
    });
  }

  /**
   * The JSON of a command.
   * @param {string} line
   * @param {string[]} more
   */
  ask(line, ...more) {
    const { stdout, stderr } = this.run(line, ...more, "--json");
    assert.ok(stdout, `${line}: ${stderr}`);
    return JSON.parse(stdout);
  }

  /** @type {(line: string) => { name: string, token: string }} */
  user(line) {
    return this.ask(`console user ${line} --users`, this.console.users);
  }

  /** @param {string} name */
  addDatanode(name) {
    const place = `--dir ${name} --disk ${name}-disk`;
    assert.equal(this.run(`datanode format ${place}`).status, 0);
    return this.start(`datanode serve ${place}`);
  }

  async stop() {
    for (const stop of this.stoppers) await stop();
  }
}
