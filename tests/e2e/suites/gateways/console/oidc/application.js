// Writes to `BUCKET KEY` with the SDK's default settings until it has had two sessions, and prints their key IDs.

import { PutObjectCommand, S3Client } from "@aws-sdk/client-s3";

const [Bucket, Key] = process.argv.slice(2);
const [client, seen] = [new S3Client(), new Set()];
while (seen.size < 2) {
  await client.send(new PutObjectCommand({ Bucket, Key, Body: "javascript" }));
  seen.add((await client.config.credentials()).accessKeyId);
}
console.log([...seen].join(" "));
