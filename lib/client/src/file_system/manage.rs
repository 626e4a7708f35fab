//! Modes, quotas, trash and snapshots, for the project's own commands. These methods are not part of the stable API.

use super::{Call, FileSystem, missing};
use crate::Error;
use bytes::Bytes;
use holdfast_common::InodeId;
use holdfast_proto::meta::{Code, FsStat, StatFs, mutation, read_request};
use holdfast_proto::snapshots::check_name;
use holdfast_proto::volume::manage::Change;
use holdfast_proto::volume::query::Subject;
use holdfast_proto::volume::{NameCopies, Policy, Query, Report, Snapshot, SnapshotHold, Summary};

#[doc(hidden)]
impl FileSystem {
    /// Returns the barrier number, or the id of a new snapshot.
    pub async fn manage(&self, change: Change) -> Result<u64, Error> {
        Ok(self.mutate(mutation::Op::Manage(change.into())).await?.number)
    }

    /// Returns the indexes of the names that were not copied, and the bytes that the copies share.
    pub async fn copy_names(&self, copies: NameCopies) -> Result<(Vec<usize>, u64), Error> {
        let response = self.mutate(mutation::Op::Manage(Change::CopyNames(copies).into())).await?;
        Ok((response.refusals.iter().map(|it| it.index as usize).collect(), response.covered_bytes))
    }

    /// Waits until every mount heeds the rules of this number, and has committed what it accepted before.
    pub async fn pass_barrier(&self, number: u64) -> Result<(), Error> {
        self.manage(Change::PassBarrier(number)).await.map(drop)
    }

    /// Whether servers that the volume needs have announced their stop.
    #[must_use]
    pub fn expects_outage(&self) -> bool {
        self.mounted.shell.with(|core, _| core.rules.expects_outage())
    }

    /// Whether the volume's mode protects existing data.
    #[must_use]
    pub fn refuses_overwrites(&self) -> bool {
        self.mounted.shell.with(|core, _| core.rules.refuses_overwrites())
    }

    /// This host is shutting down. Stopping servers wait while it `has_writers`; once they are gone, calls no longer wait for them.
    pub fn note_host_shutdown(&self, has_writers: bool) {
        self.mounted.shell.with(|core, now| core.rules.note_host_shutdown(has_writers, now));
    }

    /// An older release made the mount that this client serves. `holdfast status` then asks for a remount.
    pub fn note_older_mount(&self) {
        self.mounted.shell.with(|core, _| core.session.needs_remount = true);
    }

    /// Raises a barrier and passes it.
    pub async fn flush_all_mounts(&self) -> Result<(), Error> {
        self.pass_barrier(self.manage(Change::RaiseBarrier(true)).await?).await
    }

    /// Changes the current policy, unless `change` fails. Returns the barrier number.
    pub async fn change_policy<E: From<Error>>(
        &self,
        mut change: impl FnMut(&mut Policy) -> Result<(), E>,
    ) -> Result<u64, E> {
        loop {
            let mut policy = self.summary().await?.policy.unwrap_or_default();
            change(&mut policy)?;
            match self.manage(Change::SetPolicy(policy)).await {
                Err(error) if error.is_outdated() => {}
                outcome => return Ok(outcome?),
            }
        }
    }

    /// Takes a snapshot with every write that has returned on any mount. Returns its id.
    pub async fn take_snapshot(&self, directory: InodeId, name: &str, origin: &str) -> Result<u64, Error> {
        check_name(name).map_err(Error::Invalid)?;
        self.flush_all_mounts().await?;
        let snapshot =
            Snapshot { directory: directory.0, name: name.into(), origin: origin.into(), ..Snapshot::default() };
        self.manage(Change::TakeSnapshot(snapshot)).await
    }

    /// Keeps others from deleting a snapshot until this session ends, even a read-only one.
    /// Does nothing if the volume's feature level or the credential allows no holds.
    pub async fn hold_snapshot(&self, snapshot: u64, purpose: &str) -> Result<(), Error> {
        let hold = SnapshotHold { snapshot, name: purpose.into(), ..SnapshotHold::default() };
        self.take_hold(Change::HoldSnapshot(hold)).await
    }

    /// The same for the snapshot of a mount's top directory, with any credential that reaches it.
    pub async fn hold_mounted(&self, top: InodeId) -> Result<(), Error> {
        self.take_hold(Change::HoldMounted(top.0)).await
    }

    async fn take_hold(&self, change: Change) -> Result<(), Error> {
        match self.run(Call::Mutate(mutation::Op::Manage(change.into()))).await {
            Err(Error::Refused { code: Code::NotSupported | Code::NotPermitted, .. }) => Ok(()),
            outcome => outcome.map(drop),
        }
    }

    /// The usage and the quota of the whole volume.
    pub async fn volume_usage(&self) -> Result<FsStat, Error> {
        self.ask(read_request::Op::StatFs(StatFs::default())).await?.stat.ok_or_else(missing)
    }

    /// One page. The first has an empty cursor.
    pub async fn query(&self, subject: Subject, cursor: Bytes) -> Result<Report, Error> {
        self.report(Query { cursor, subject: Some(subject), ..Query::default() }).await
    }

    /// The same for a query that may have a requester.
    pub async fn report(&self, query: Query) -> Result<Report, Error> {
        self.ask(read_request::Op::Query(query)).await?.report.map(|it| *it).ok_or_else(missing)
    }

    /// The items of all pages.
    pub async fn query_all<T>(&self, subject: Subject, items: impl Fn(Report) -> Vec<T>) -> Result<Vec<T>, Error> {
        let (mut all, mut next) = (Vec::new(), Some(Bytes::new()));
        while let Some(cursor) = next {
            let mut page = self.query(subject, cursor).await?;
            next = page.next.take();
            all.extend(items(page));
        }
        Ok(all)
    }

    /// The quota of the whole volume, or 0.
    pub async fn quota_bytes(&self) -> Result<u64, Error> {
        Ok(self.volume_usage().await?.quota_bytes)
    }

    pub async fn summary(&self) -> Result<Summary, Error> {
        self.query(Subject::Summary(true), Bytes::new()).await?.summary.ok_or_else(missing)
    }
}
