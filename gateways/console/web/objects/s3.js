// Requests to the S3 gateway. The console's server signs them, and the browser sends them.

/** @import { S3Request } from "../types.js" */
import { request } from "../api.js";
import { endSession } from "../login.js";
import { objectRole } from "../sso.js";

/** A request fails after this long without progress. */
const STALL_MS = 180_000;

export class S3Error extends Error {
  /**
   * @param {string} message
   * @param {number} status Zero if there was no response.
   */
  constructor(message, status) {
    super(message);
    this.status = status;
  }
}

/** @type {(parent: Element | undefined, name: string) => string} */
export const textOf = (parent, name) =>
  [...(parent?.children ?? [])].find((it) => it.localName === name)?.textContent ?? "";

/** @param {S3Request} wanted */
export async function presign(wanted) {
  const body = { ...wanted, role: objectRole()?.name };
  return /** @type {{ url: string }} */ (await request("presign", { body })).url;
}

/**
 * Never used to read an object. Unlike fetch, XMLHttpRequest reports the progress of an upload.
 * @param {S3Request} wanted
 * @param {{ body?: Blob, signal?: AbortSignal, onprogress?: (bytes: number) => void }} options
 */
export async function send(wanted, { body, signal, onprogress } = {}) {
  const [url, xhr] = [await presign(wanted), new XMLHttpRequest()];
  signal?.throwIfAborted();
  const abort = () => xhr.abort();
  let timer = setTimeout(abort, STALL_MS);
  if (onprogress) {
    xhr.upload.onprogress = ({ loaded }) => {
      clearTimeout(timer);
      timer = setTimeout(abort, STALL_MS);
      onprogress(loaded);
    };
  }
  signal?.addEventListener("abort", abort);
  xhr.open(wanted.method, url);
  xhr.overrideMimeType("application/xml");
  xhr.send(body);
  await new Promise((resolve) => (xhr.onloadend = resolve));
  clearTimeout(timer);
  signal?.removeEventListener("abort", abort);
  signal?.throwIfAborted();
  return outcome(xhr, new URL(url).origin);
}

/** @type {(xhr: XMLHttpRequest, origin: string) => { xml: Element | undefined, etag: string, header: (name: string) => string }} */
function outcome(xhr, origin) {
  const [status, xml] = [xhr.status, xhr.responseText ? xhr.responseXML?.documentElement : undefined];
  if (status === 0) {
    const remedy = `check that it runs, that this browser trusts its certificate, and on another host that it has --cors-origin ${location.origin}`;
    throw new S3Error(`cannot reach the S3 gateway at ${origin}; ${remedy}`, 0);
  }
  const header = (/** @type {string} */ name) => xhr.getResponseHeader(name) ?? "";
  // The completion of an upload can fail with status 200.
  if (status < 300 && xml?.localName !== "Error") return { xml, etag: header("etag"), header };
  const code = textOf(xml, "Code");
  if (code === "InvalidAccessKeyId") endSession("the S3 gateway does not accept this key; it may have been revoked");
  /** @type {Record<string, string>} */
  const meanings = {
    NoSuchBucket: "there is no such bucket",
    SignatureDoesNotMatch: "the signature does not match; if the key's secret has changed, log in again",
    403: "access denied",
    404: "the object no longer exists",
  };
  throw new S3Error(
    meanings[code || status] || textOf(xml, "Message") || code || `the S3 gateway answered ${status}`,
    status,
  );
}
