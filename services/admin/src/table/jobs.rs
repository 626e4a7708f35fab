//! Requests that read a whole table. The metanode runs each as a job, and the request is repeated until that has finished.

use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, RandomState};
use std::net::SocketAddr;
use std::time::Duration;

use backon::Retryable;
use bytes::Bytes;
use holdfast_common::Backoff;
use holdfast_proto::meta::read_request::Op;
use holdfast_proto::meta::{
    CheckTable, ChunkFile, ChunkPart, ExportRequest, ExportResponse, FindFiles, HoldList, ListHolds, ReadResponse,
    Readability, TryDeletion,
};
use holdfast_proto::method::META_EXPORT;

use super::{LEADER_TIMEOUT, READ_ALL_TIMEOUT, Table};
use crate::error::{Error, Result};
use crate::event::{Event, Observer};

/// A metanode keeps a job or an export this long after the last request. Work that has begun waits as long for a leader.
pub(super) const RESUME_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn new_job() -> u64 {
    RandomState::new().hash_one(0_u8) | 1
}

/// The result of [`Table::check`].
pub(crate) struct LeaderCheck {
    /// The first one between the table's records.
    pub(crate) inconsistency: Option<String>,
    pub(crate) inline_files_count: Option<u32>,
    /// The replica that did all steps, if one did.
    pub(crate) replica: Option<SocketAddr>,
}

impl Table {
    async fn result_of(&mut self, op: Op) -> Result<ReadResponse> {
        loop {
            let response = self.ask_within(op.clone(), READ_ALL_TIMEOUT).await?;
            if response.running.is_none() {
                return Ok(response);
            }
        }
    }

    /// Has the leader check its table. A new leader resumes at the step that its predecessor had reached.
    pub(crate) async fn check(&mut self, observer: Observer<'_>) -> Result<LeaderCheck> {
        let mut asked = BTreeSet::new();
        let mut op = CheckTable { job: new_job(), ..CheckTable::default() };
        loop {
            let response = self.ask_within(Op::CheckTable(op), READ_ALL_TIMEOUT).await?;
            self.retry_limit = RESUME_TIMEOUT;
            asked.extend(self.replicas.front().map(|(_, address)| *address));
            let Some(progress) = response.running else {
                return Ok(LeaderCheck {
                    inconsistency: Some(response.detail).filter(|it| !it.is_empty()),
                    inline_files_count: response.inline_files_count,
                    replica: asked.first().copied().filter(|_| asked.len() == 1),
                });
            };
            op.first_step = progress.passed_steps;
            observer(Event::Scanning(*progress));
        }
    }

    /// Files that have bytes in these chunks.
    pub(crate) async fn files(&mut self, chunks: Vec<u64>) -> Result<Vec<ChunkFile>> {
        let mut files: Vec<ChunkFile> = Vec::new();
        loop {
            let (after_chunk, after_inode) = files.last().map_or((0, 0), |last| (last.chunk, last.inode));
            let (chunks, job) = (chunks.clone(), new_job());
            let op = Op::FindFiles(FindFiles { chunks, after_chunk, after_inode, job, ..FindFiles::default() });
            let mut page = self.result_of(op).await?.files;
            if page.is_empty() {
                return Ok(files);
            }
            files.append(&mut page);
        }
    }

    /// All names of the files in these parts of chunks. `None` if the leader runs a release that cannot tell.
    pub(crate) async fn names_in(&mut self, parts: &[ChunkPart]) -> Result<Option<Vec<ChunkFile>>> {
        // Such a leader answers for `chunks`, without a verdict.
        let chunks = Vec::from_iter(BTreeSet::from_iter(parts.iter().map(|part| part.chunk)));
        let mut op = FindFiles { chunks, parts: parts.to_vec(), ..FindFiles::default() };
        let mut names: Vec<ChunkFile> = Vec::new();
        loop {
            let page = self.result_of(Op::FindFiles(FindFiles { job: new_job(), ..op.clone() })).await?.files;
            if page.is_empty() {
                return Ok(Some(names));
            }
            for name in page {
                if name.readability() == Readability::Unknown {
                    return Ok(None);
                }
                let is_same = (name.chunk, name.inode) == (op.after_chunk, op.after_inode);
                op.after_names_count = if is_same { op.after_names_count.saturating_add(1) } else { 1 };
                (op.after_chunk, op.after_inode) = (name.chunk, name.inode);
                names.push(name);
            }
        }
    }

    /// Export holds, and the space that they take.
    pub async fn holds(&mut self) -> Result<HoldList> {
        Ok(self.result_of(Op::ListHolds(ListHolds { job: new_job() })).await?.holds.unwrap_or_default())
    }

    /// The file data that only these snapshots keep.
    pub async fn freed_by_deleting(&mut self, snapshots: Vec<u64>) -> Result<u64> {
        Ok(self.result_of(Op::TryDeletion(TryDeletion { snapshots, job: new_job() })).await?.freed_bytes)
    }

    /// Has a snapshot made. `options` gives `any_replica` and `checks`.
    pub(crate) async fn prepare_export(
        &mut self,
        options: ExportRequest,
        observer: Observer<'_>,
    ) -> Result<ExportResponse> {
        let request = ExportRequest { volume: self.volume, incarnation: self.incarnation, job: new_job(), ..options };
        let request = |unreached_replicas| ExportRequest { unreached_replicas, ..request.clone() };
        let judge =
            |answer: &ExportResponse| (answer.code(), answer.leader.clone(), answer.reason(), answer.detail.clone());
        loop {
            let response = self.call(META_EXPORT, &request, READ_ALL_TIMEOUT, judge).await?;
            observer(Event::Frozen(response.next_chunk));
            let Some(progress) = response.running else { return Ok(response) };
            self.retry_limit = RESUME_TIMEOUT;
            observer(Event::Scanning(progress));
        }
    }

    /// A piece of it, from the metanode that made it.
    pub(crate) async fn exported_piece(&self, transfer: u64, offset: u64) -> Result<Bytes> {
        let from = self.replicas.front().ok_or(Error::NoLeader)?.1;
        let request = ExportRequest {
            volume: self.volume,
            incarnation: self.incarnation,
            transfer,
            offset,
            unreached_replicas: self.unreached.clone(),
            ..Default::default()
        };
        let fetch = || self.client.call(from, META_EXPORT, &request, Vec::new(), LEADER_TIMEOUT);
        let answer = fetch.retry(Backoff::PROMPT.within(RESUME_TIMEOUT)).when(|error| error.denial().is_none()).await;
        answer.ok().map(|it| it.body).filter(|body| !body.is_empty()).ok_or(Error::ExportInterrupted(from))
    }
}
