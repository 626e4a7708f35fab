// Sends one file to the gateway, in parts if it is large. The browser reads each part from the disk as it is sent.

import { S3Error, send, textOf } from "./s3.js";

const PART_BYTES_MIN = 16 << 20;
/** The limit of S3. */
const PARTS_MAX = 10_000;
const PARTS_AT_ONCE = 2;
/** The pauses between attempts outlast the restart of a gateway. */
const PAUSES_MS = [500, 1000, 2000, 4000, 8000, 8000, 8000];

/** @typedef {{ bucket: string, key: string }} Target */

/** @type {typeof send} */
async function sendWithRetries(wanted, options) {
  for (const pause of PAUSES_MS) {
    try {
      return await send(wanted, options);
    } catch (error) {
      const isFinal = error instanceof S3Error && ![0, 500, 502, 503, 504].includes(error.status);
      if (isFinal || options?.signal?.aborted) throw error;
      await new Promise((resolve) => setTimeout(resolve, pause));
    }
  }
  return send(wanted, options);
}

/**
 * False also if the key may not read the object.
 * @type {(target: Target, signal: AbortSignal) => Promise<boolean>}
 */
export async function exists(target, signal) {
  try {
    await sendWithRetries({ method: "HEAD", ...target }, { signal });
    return true;
  } catch (error) {
    if (error instanceof S3Error && error.status >= 400 && error.status < 500) return false;
    throw error;
  }
}

/** @type {(target: Target, file: File, stop: AbortController, onprogress: (bytes: number) => void) => Promise<unknown>} */
export async function transfer(target, file, stop, onprogress) {
  const { signal } = stop;
  if (file.size <= PART_BYTES_MIN)
    return sendWithRetries({ method: "PUT", ...target }, { body: file, signal, onprogress });
  // This request is not cancelled, because the cleanup needs its answer. Its empty body carries the content type.
  const { xml } = await send(
    { method: "POST", ...target, query: { uploads: "" } },
    { body: file.slice(0, 0, file.type) },
  );
  const query = { uploadId: textOf(xml, "UploadId") };
  const partBytes = Math.max(PART_BYTES_MIN, Math.ceil(file.size / PARTS_MAX));
  const parts = Array.from({ length: Math.ceil(file.size / partBytes) }, () => ({ sent: 0, etag: "" }));
  const unsent = parts.entries();
  const sendParts = async () => {
    for (const [index, part] of unsent) {
      /** @param {number} bytes */
      const count = (bytes) => {
        part.sent = bytes;
        onprogress(parts.reduce((sum, it) => sum + it.sent, 0));
      };
      const options = { body: file.slice(index * partBytes, (index + 1) * partBytes), signal, onprogress: count };
      const numbered = { ...query, partNumber: String(index + 1) };
      part.etag = (await sendWithRetries({ method: "PUT", ...target, query: numbered }, options)).etag;
    }
  };
  try {
    await Promise.all(Array.from({ length: PARTS_AT_ONCE }, sendParts));
    const list = parts.map((it, index) => `<Part><PartNumber>${index + 1}</PartNumber><ETag>${it.etag}</ETag></Part>`);
    const body = new Blob(["<CompleteMultipartUpload>", ...list, "</CompleteMultipartUpload>"]);
    return await sendWithRetries({ method: "POST", ...target, query }, { body, signal });
  } catch (error) {
    stop.abort();
    await send({ method: "DELETE", ...target, query }).catch(() => undefined);
    throw error;
  }
}
