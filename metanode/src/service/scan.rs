//! Reads of a whole table as [jobs](crate::table_jobs): `fsck`, the list of holds, and the trial deletion of snapshots.

use super::export::{freeze, freeze_applied};
use crate::core::reading::{self, refusal};
use crate::hosted::Context;
use crate::platform::Platform;
use crate::platform::real::RealPlatform;
use crate::table_jobs::{POLL_WAIT, Polled, Progress};
use holdfast_proto::meta::read_request::Op;
use holdfast_proto::meta::{Code, ExportRequest, ReadRequest, ReadResponse};
use holdfast_table::{CheckProgress, Table};

/// The caller's number for the job, or 0 if the request is none.
pub(super) fn job_of(request: &ReadRequest) -> u64 {
    match &request.op {
        Some(Op::CheckTable(op)) => op.job,
        Some(Op::FindFiles(op)) => op.job,
        Some(Op::ListHolds(op)) => op.job,
        Some(Op::TryDeletion(op)) => op.job,
        _ => 0,
    }
}

/// A job that has begun goes on if this replica stops leading.
pub(super) async fn poll(context: &Context<RealPlatform>, request: ReadRequest) -> ReadResponse {
    let (platform, id) = (&context.platform, (request.volume, job_of(&request)));
    let mut job = platform.scans.find(id, platform.now_ms());
    if job.is_none() {
        let which =
            ExportRequest { volume: request.volume, incarnation: request.incarnation, ..ExportRequest::default() };
        let frozen = match &request.op {
            Some(Op::CheckTable(check)) if check.any_replica => match freeze_applied(context, &which) {
                Ok(table) => Ok(table),
                Err(code) => return refusal(code),
            },
            _ => freeze(context, &which).await,
        };
        let table = match frozen {
            Ok(table) if table.configuration().is_some() => table,
            Ok(_) => return refusal(Code::Unavailable),
            Err(said) => return ReadResponse { code: said.code, leader: said.leader, ..ReadResponse::default() },
        };
        let Some(op) = request.op else { return refusal(Code::Invalid) };
        let first_step = if let Op::CheckTable(check) = &op { check.first_step } else { 0 };
        let progress = Progress { check: CheckProgress::from_step(first_step), ..Progress::default() };
        let work = move |table: &Table, progress: &Progress| {
            let mut response = ReadResponse::default();
            reading::scan(table, &op, &progress.check, &mut response);
            response
        };
        job = platform.scans.start((id, platform.now_ms()), table, progress, work);
    }
    let Some(mut job) = job else { return refusal(Code::Unavailable) };
    match job.poll(POLL_WAIT).await {
        Polled::Running(progress) => ReadResponse { running: Some(progress.into()), ..ReadResponse::default() },
        Polled::Done(response) => response,
        Polled::Panicked => refusal(Code::Unavailable),
    }
}
