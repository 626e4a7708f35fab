// A web application: the JavaScript SDK signs with its default settings, and Chromium uploads from another origin.

/** @import { AddressInfo } from "node:net" */
import { GetObjectCommand, PutObjectCommand, S3, UploadPartCommand } from "@aws-sdk/client-s3";
import { createPresignedPost } from "@aws-sdk/s3-presigned-post";
import { getSignedUrl } from "@aws-sdk/s3-request-presigner";
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";
import { Readable } from "node:stream";
import { after, before, describe, test } from "node:test";
import { browser, button, open } from "./browser.js";
import { Cluster } from "./cluster.js";

// The SDK may use neither the developer's settings nor an instance metadata service.
for (const name of Object.keys(process.env)) if (name.startsWith("AWS_")) delete process.env[name];
process.env.AWS_EC2_METADATA_DISABLED = "true";
process.env.AWS_CONFIG_FILE = process.env.AWS_SHARED_CREDENTIALS_FILE = "/dev/null";

const [cluster, Bucket, data] = [new Cluster(), "demo", randomBytes(300_000)];
const FORM = `<meta charset="utf-8"><form method="post" enctype="multipart/form-data">
  <input type="file" name="file"><input type="submit" name="submit" value="Upload"></form>`;
const site = createServer((_, response) => response.setHeader("content-type", "text/html").end(FORM));
await once(site.listen(0, "127.0.0.1"), "listening");
const origin = `http://127.0.0.1:${/** @type {AddressInfo} */ (site.address()).port}`;
/** @type {S3} */
let s3;

/** @param {string} Key */
async function read(Key) {
  const { Body } = await s3.getObject({ Bucket, Key });
  return Buffer.from((await Body?.transformToByteArray()) ?? []);
}

describe("uploads", () => {
  before(async () => {
    await cluster.up("--no-mount");
    const key = cluster.ask("s3 key create web --buckets demo");
    const { ready } = await cluster.start("s3 serve --listen 127.0.0.1:0 --cors-origin", origin);
    const credentials = { accessKeyId: key.access_key_id, secretAccessKey: key.secret_access_key };
    s3 = new S3({ endpoint: ready.endpoint, region: "auto", credentials });
  });

  after(async () => {
    await browser.close();
    site.close();
    await cluster.stop();
  });

  test("the SDK streams, lists and deletes", async () => {
    const Key = "sdk/a b+é(1)";
    const keys = async () => (await s3.listObjectsV2({ Bucket, Prefix: "sdk/a " })).Contents?.map((it) => it.Key);
    await s3.putObject({ Bucket, Key, Body: Readable.from([data]), ContentLength: data.length });
    assert.deepEqual([await read(Key), await keys()], [data, [Key]]);
    await s3.deleteObjects({ Bucket, Delete: { Objects: [{ Key }] } });
    assert.equal(await keys(), undefined);
  });

  test("a checksum that the application has presigned is enforced", async () => {
    for (const [ChecksumCRC32, right] of [
      ["y/Q5Jg==", "123456789"],
      ["AAAAAA==", ""],
    ]) {
      const url = await getSignedUrl(s3, new PutObjectCommand({ Bucket, Key: "summed", ChecksumCRC32 }));
      assert.match(await (await fetch(url, { method: "PUT", body: "wrong" })).text(), /BadDigest/);
      assert.equal((await fetch(url, { method: "PUT", body: right })).status, 200);
    }
  });

  test("a page uploads and downloads by presigned URLs", async () => {
    const [page, object] = [await open(origin), { Bucket, Key: "page/é 1.txt" }];
    /** @type {(url: string, body: string) => Promise<string>} */
    const put = (url, body) =>
      page.evaluate(async ({ url, body }) => (await fetch(url, { method: "PUT", body })).headers.get("etag") ?? "", {
        url,
        body,
      });
    const etag = await put(await getSignedUrl(s3, new PutObjectCommand({ ...object, Metadata: { a: "b c" } })), "one");
    const head = await s3.headObject(object);
    assert.deepEqual([head.ETag, head.Metadata, head.ContentLength], [etag, { a: "b c" }, 3]);

    const upload = { ...object, UploadId: (await s3.createMultipartUpload(object)).UploadId };
    const ETag = await put(await getSignedUrl(s3, new UploadPartCommand({ ...upload, PartNumber: 1 })), "two");
    await s3.completeMultipartUpload({ ...upload, MultipartUpload: { Parts: [{ ETag, PartNumber: 1 }] } });
    const link = await getSignedUrl(s3, new GetObjectCommand(object));
    assert.equal(await page.evaluate(async (url) => (await fetch(url)).text(), link), "two");
  });

  test("a form uploads a file, and returns to the site", async () => {
    const [page, Fields] = [await open(origin), { success_action_redirect: `${origin}/done` }];
    const signed = await createPresignedPost(s3, { Bucket, Key: "form/${filename}", Fields });
    await page.locator("form").evaluate((form, { url, fields }) => {
      form.setAttribute("action", url);
      for (const [name, value] of Object.entries(fields))
        form.prepend(Object.assign(document.createElement("input"), { type: "hidden", name, value }));
    }, signed);
    await page.locator("[type=file]").setInputFiles({ name: "é; 1.png", mimeType: "image/png", buffer: data });
    await button(page, "Upload").click();
    await page.waitForURL(/\/done\?/);
    assert.equal(new URL(page.url()).searchParams.get("key"), "form/é; 1.png");
    assert.deepEqual(await read("form/é; 1.png"), data);
  });
});
