// Headless Chromium, and what a user does in it.

/** @import { Locator, Page } from "playwright-core" */
import assert from "node:assert/strict";
import { execSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { chromium } from "playwright-core";
import { DEADLINE_MS, until } from "./cluster.js";

export const browser = await chromium.launch({
  executablePath: execSync("command -v chromium", { encoding: "utf8" }).trim(),
  // Playwright turns off background networking and updates. With the last two flags, only loopback can be reached.
  args: [
    "--disable-gpu",
    "--disable-quic",
    "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
  ],
});

/**
 * The uncaught errors, policy violations and requests to other origins of all pages.
 * @type {string[]}
 */
export const incidents = [];

/**
 * Opens a page of a console, in a profile of its own.
 * @param {string} url
 * @param {string[]} others The only other origins that it may contact.
 */
export async function open(url, ...others) {
  const page = await browser.newPage({ ignoreHTTPSErrors: true });
  page.setDefaultTimeout(DEADLINE_MS);
  page.on("pageerror", (error) => incidents.push(error.message));
  page.on("console", (it) => /Content Security Policy|Trusted/.test(it.text()) && incidents.push(it.text()));
  page.on(
    "request",
    (it) => ![new URL(url).origin, ...others].includes(new URL(it.url()).origin) && incidents.push(it.url()),
  );
  await page.goto(url);
  return page;
}

/** @type {(within: Page | Locator, name: string) => Locator} */
export const button = (within, name) => within.getByRole("button", { name, exact: true });

/** @type {(page: Page, name: string) => Locator} */
export const card = (page, name) => page.getByRole("region", { name, exact: true });

/** @type {(within: Page | Locator, text: string | RegExp) => Promise<void>} */
export const see = (within, text) => within.getByText(text).first().waitFor();

/** @type {(page: Page, ...texts: (string | RegExp)[]) => Promise<void>} */
export const seeRow = (page, ...texts) =>
  texts
    .reduce((rows, hasText) => rows.filter({ hasText }), page.getByRole("row"))
    .first()
    .waitFor();

/**
 * Follows a link of the menu, and optionally one on that page.
 * @type {(page: Page, menu: string, name?: string) => Promise<void>}
 */
export async function go(page, menu, name) {
  await page.getByRole("navigation").getByRole("link", { name: menu }).click();
  await page.getByRole("heading", { name: menu, level: 1 }).waitFor();
  if (name) await page.getByRole("link", { name, exact: true }).first().click();
}

/** @type {(page: Page, user: { name: string, token: string }) => Promise<void>} */
export async function logIn(page, { name, token }) {
  await page.getByLabel("User").fill(name);
  await page.getByLabel("Token").fill(token);
  await page.keyboard.press("Enter");
}

/**
 * Fills in the open dialog, and confirms it.
 * @type {(page: Page, verb: string, fields?: Record<string, string>) => Promise<void>}
 */
export async function confirm(page, verb, fields = {}) {
  const dialog = page.getByRole("dialog");
  for (const [label, value] of Object.entries(fields)) await dialog.getByLabel(label).fill(value);
  await button(dialog, verb).click();
}

/**
 * Whether an element can be seen whole without scrolling sideways.
 * @param {Locator} element
 */
export const isUncut = (element) =>
  element.evaluate(
    (it) => it.getBoundingClientRect().right <= (it.closest(".scroller")?.getBoundingClientRect().right ?? 0),
  );

/** @type {(page: Page, count: number) => Promise<void>} */
export async function refreshes(page, count) {
  for (let done = 0; done < count; done++) await page.waitForResponse(/api\/session/);
}

/**
 * Saves the downloads of a page's profile in a directory, and returns a function that waits for the next one.
 * It listens to the browser, because Playwright discards the event of a frame that it does not know, as a new tab's may be.
 * @param {Page} page
 * @param {string} downloadPath
 */
export async function watchDownloads(page, downloadPath) {
  const { targetInfo } = await (await page.context().newCDPSession(page)).send("Target.getTargetInfo");
  const [session, { browserContextId = "" }] = [await browser.newBrowserCDPSession(), targetInfo];
  /** @type {{ guid: string, url: string, suggestedFilename: string }[]} */
  const begun = [];
  const completed = new Set();
  session.on("Browser.downloadWillBegin", (it) => begun.push(it));
  session.on("Browser.downloadProgress", (it) => it.state === "completed" && completed.add(it.guid));
  await session.send("Browser.setDownloadBehavior", {
    behavior: "allowAndName",
    browserContextId,
    downloadPath,
    eventsEnabled: true,
  });
  return async () => {
    await until(() => completed.has(begun[0]?.guid)).catch(async () =>
      assert.fail(`no download completed; ${begun.length} began. The page shows:\n${await page.innerText("body")}`),
    );
    const { guid, url, suggestedFilename } = begun.shift() ?? assert.fail();
    return { url, name: suggestedFilename, text: readFileSync(`${downloadPath}/${guid}`, "utf8") };
  };
}
