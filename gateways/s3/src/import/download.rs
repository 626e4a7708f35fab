//! Copies one version into a file without a name, and verifies it.

use bytes::Bytes;
use holdfast_client::tree::File;
use holdfast_proto::Wire as _;
use holdfast_proto::object::Record;
use hyper::StatusCode;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::client::{Request, Response, pauses};
use super::digest::{Digest, stated_checksum};
use super::error::{Error, Result};
use super::listing::Version;
use super::{Run, metadata};
use crate::api::RECORD_BYTES_MAX;
use crate::guard::header;
use crate::settings::encryption;
use crate::store::{Bucket, Path};

const PARTS_MAX: usize = 10_000;
/// The most that a source can send ahead of the reader of a connection.
const BUFFERED_BYTES_MAX: u32 = 4 << 20;

/// Limits the open transfers to one second of the rate. Slow reading alone cannot, since each connection fills its buffers.
pub(super) struct Window {
    bytes: Semaphore,
    size_bytes: u32,
}

impl Window {
    pub(super) fn new(rate: Option<u64>) -> Self {
        let size_bytes = rate.filter(|it| *it > 0).and_then(|it| it.try_into().ok()).unwrap_or(u32::MAX);
        Self { bytes: Semaphore::new(size_bytes as usize), size_bytes }
    }

    async fn enter(&self, object_bytes: u64) -> SemaphorePermit<'_> {
        let weight = u32::try_from(object_bytes).unwrap_or(u32::MAX).min(BUFFERED_BYTES_MAX).min(self.size_bytes);
        self.bytes.acquire_many(weight).await.expect("the semaphore is never closed")
    }
}

pub(super) struct Staged {
    pub(super) file: File,
    pub(super) record: Record,
    /// Whether a digest was compared, and not only the size.
    pub(super) is_verified: bool,
}

/// Empty if the object has no parts, or if the source does not reveal them.
async fn part_sizes(run: &Run, request: &Request, version: &Version) -> Result<Vec<u64>> {
    let count: usize = version.etag.split_once('-').and_then(|(_, count)| count.parse().ok()).unwrap_or(0);
    let (mut sizes, mut number) = (Vec::<u64>::new(), 0);
    while sizes.len() < count && number < PARTS_MAX {
        number += 1;
        let headers = match run.client.fetch(&request.clone().head().with("partNumber", &number.to_string())).await {
            // MinIO keeps the gaps between the numbers of an upload.
            Err(error) if error.has_status(&[416]) => continue,
            Err(error) if !error.is_transient() => break,
            fetched => fetched?.0,
        };
        let size = header(&headers, "x-amz-mp-parts-count").and(header(&headers, "content-length"));
        let Some(size_bytes) = size.and_then(|text| text.parse().ok()) else { break };
        sizes.push(size_bytes);
    }
    let total_bytes = sizes.iter().copied().try_fold(0, u64::checked_add);
    Ok(if sizes.len() == count && total_bytes == Some(version.size_bytes) { sizes } else { Vec::new() })
}

/// Writes the body. After a broken connection it requests only the rest.
async fn receive(
    run: &Run,
    (request, mut response): (&Request, Response),
    version: &Version,
    file: &File,
    digest: &mut Digest,
) -> Result<()> {
    let (mut received_bytes, mut retries) = (0, pauses());
    loop {
        let piece = match response.body_mut().piece().await {
            Ok(Some(piece)) => piece,
            _ if received_bytes == version.size_bytes => return Ok(()),
            Ok(None) => return Err(Error::Malformed("an object is shorter than listed")),
            Err(error) => {
                tracing::debug!(%error, "a transfer was interrupted");
                tokio::time::sleep(retries.next().ok_or(Error::Transport(error))?).await;
                response =
                    run.client.send(&request.clone().header("range", format!("bytes={received_bytes}-"))).await?;
                metadata::check_identity(version, response.headers())?;
                if response.status() != StatusCode::PARTIAL_CONTENT && received_bytes > 0 {
                    return Err(Error::Malformed("a broken transfer cannot be continued"));
                }
                continue;
            }
        };
        (received_bytes, retries) = (received_bytes + piece.len() as u64, pauses());
        if received_bytes > version.size_bytes {
            return Err(Error::Malformed("an object is longer than listed"));
        }
        run.report.totals.lock().copied_bytes += piece.len() as u64;
        (run.pace)(piece.len().try_into().unwrap_or(u32::MAX)).await;
        digest.update(&piece);
        // A slice would keep the connection's whole buffer in memory.
        file.write_at(received_bytes - piece.len() as u64, Bytes::copy_from_slice(&piece)).await?;
    }
}

async fn download(run: &Run, bucket: &Bucket, path: &Path, version: &Version) -> Result<Staged> {
    let request = run.object(&path.key, &version.id);
    let sizes = part_sizes(run, &request, version).await?;
    let transfer = run.window.enter(version.size_bytes).await;
    let mut response = run.client.send(&request.clone().header("x-amz-checksum-mode", "ENABLED".into())).await?;
    let headers = std::mem::take(response.headers_mut());
    let (record, class) = Box::pin(metadata::describe(run, &path.key, version, &headers, false)).await?;
    let file = Box::pin(bucket.stage_as(path, path.preference(class))).await?;
    let mut stated = stated_checksum(&headers);
    if stated.take_if(|it| it.is_composite && sizes.is_empty()).is_some() {
        run.report.problem_once("composite checksums are not imported: the source does not reveal the parts".into());
    }
    let is_md5 = !sizes.is_empty() || hex::decode(&version.etag).is_ok_and(|it| it.len() == 16);
    let mut digest = Box::new(Digest::new(sizes, stated.clone()));
    Box::pin(receive(run, (&request, response), version, &file, &mut digest)).await?;
    drop(transfer);
    let Record { etag, checksum, part_sizes, part_checksums, .. } = digest.finish();
    if checksum.as_ref().map(|it| &it.value) != stated.as_ref().map(|it| &it.value) {
        return Err(Error::Checksum);
    }
    let is_verified = checksum.is_some() || version.size_bytes == 0 || etag.eq_ignore_ascii_case(&version.etag);
    // With SSE-KMS, the ETag is not an MD5.
    let is_md5 = is_md5 && header(&headers, encryption::HEADER).is_none_or(|it| it == encryption::ALGORITHM);
    if is_md5 && !(is_verified || run.options.ignores_etags) {
        return Err(Error::Etag);
    }
    let mut record = Record { checksum, part_sizes, part_checksums, ..record };
    if record.etag.is_empty() {
        record.etag = etag;
    }
    if record.encoded_len() > RECORD_BYTES_MAX {
        record.part_checksums.clear();
    }
    file.sync().await?;
    Ok(Staged { file, record, is_verified })
}

pub(super) async fn stage(run: &Run, bucket: &Bucket, path: &Path, version: &Version) -> Result<Staged> {
    let staged = if version.is_marker {
        let file = Box::pin(bucket.stage_as(path, path.preference(None))).await?;
        Staged { file, record: metadata::identity(version), is_verified: true }
    } else {
        Box::pin(download(run, bucket, path, version)).await?
    };
    bucket.set_time(staged.file.inode(), version.time_ns).await?;
    Ok(staged)
}
