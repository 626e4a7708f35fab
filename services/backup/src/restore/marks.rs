//! The snapshots that record how far a target is restored. Their origin is a prefix and an archive's identity.
//!
//! A new mark is taken before its predecessor is deleted, and the latest one of each kind counts.

use super::order::State;
use crate::archive::Identity;
use crate::error::{Error, Result};
use holdfast_client::FileSystem;
use holdfast_common::InodeId;
use holdfast_mirror::{begin_work, delete_snapshot, delete_unless_held, end_work, holds, snapshots, take_snapshot};
use holdfast_proto::Origin;
use holdfast_proto::snapshots::RESTORE_HOLD;
use holdfast_proto::volume::{Snapshot, SnapshotHold};
use prost::Message as _;

/// Whether a snapshot shows the state before or after an archive.
#[derive(Clone, Copy)]
enum Mark {
    Begun,
    Done,
}

pub(super) struct Marks<'a> {
    fs: &'a FileSystem,
    top: InodeId,
    pub(super) done: Option<(Identity, Snapshot)>,
    begun: Option<(Identity, Snapshot)>,
}

fn identity_of(kind: Mark, snapshot: &Snapshot) -> Option<Identity> {
    let ((Mark::Begun, Origin::RestoreBegun(text)) | (Mark::Done, Origin::RestoreDone(text))) =
        (kind, snapshot.origin())
    else {
        return None;
    };
    Identity::decode(&base64_simd::URL_SAFE_NO_PAD.decode_to_vec(text).ok()?[..]).ok()
}

impl<'a> Marks<'a> {
    pub(super) async fn read(fs: &'a FileSystem, top: InodeId) -> Result<Self> {
        let mut marks = Self { fs, top, done: None, begun: None };
        marks.done = marks.list(Mark::Done).await?.pop();
        marks.begun = marks.list(Mark::Begun).await?.pop();
        marks.require_current().await?;
        Ok(marks)
    }

    /// Fails if another session works on the target, or has completed an archive since the marks were read.
    async fn require_current(&self) -> Result<()> {
        let (held, sessions) = (holds(self.fs).await?, self.fs.sessions().await?);
        let own = self.fs.session_lease().ok_or(holdfast_client::Error::SessionLost)?.0.0;
        let is_other = |session| session != own && sessions.iter().any(|it| it.session == session);
        let is_busy = held.iter().any(|it| it.directory == self.top.0 && is_other(it.session));
        let latest = self.list(Mark::Done).await?.pop().map(|it| it.1.id);
        if is_busy || latest != self.done.as_ref().map(|it| it.1.id) { Err(Error::Busy) } else { Ok(()) }
    }

    pub(super) fn state(&self) -> State {
        State { done: self.done.as_ref().map(|it| it.0), begun: self.begun.as_ref().map(|it| it.0) }
    }

    /// The hold of the unfinished attempt. A rollback of the target replaces it, and other sessions' changes mark it.
    pub(super) async fn hold(&self) -> Result<Option<SnapshotHold>> {
        let begun = self.begun.as_ref().map(|it| it.1.id);
        Ok(holds(self.fs).await?.into_iter().find(|it| Some(it.snapshot) == begun && it.name == RESTORE_HOLD))
    }

    /// Oldest first.
    async fn list(&self, kind: Mark) -> Result<Vec<(Identity, Snapshot)>> {
        let own = snapshots(self.fs).await?.into_iter().filter(|it| it.directory == self.top.0);
        Ok(own.filter_map(|it| Some((identity_of(kind, &it)?, it))).collect())
    }

    async fn mark(&self, prefix: &str, kind: Mark, identity: Identity) -> Result<Snapshot> {
        let text = base64_simd::URL_SAFE_NO_PAD.encode_to_string(identity.encode_to_vec());
        let origin = match kind {
            Mark::Begun => Origin::RestoreBegun(&text),
            Mark::Done => Origin::RestoreDone(&text),
        };
        self.take(prefix, origin).await
    }

    async fn take(&self, prefix: &str, origin: Origin<'_>) -> Result<Snapshot> {
        let own = snapshots(self.fs).await?.into_iter().filter(|it| it.directory == self.top.0);
        let last = own.filter_map(|it| it.name.strip_prefix(prefix)?.parse::<u32>().ok()).max();
        let name = format!("{prefix}{}", last.map_or(0, u64::from) + 1);
        Ok(take_snapshot(self.fs, self.top, &name, origin).await?)
    }

    async fn delete_before(&self, kind: Mark, latest: &Snapshot) -> Result<()> {
        for (_, older) in self.list(kind).await?.iter().filter(|it| it.1.id < latest.id) {
            delete_unless_held(self.fs, older).await?;
        }
        Ok(())
    }

    /// Returns the state before the first attempt at this archive.
    pub(super) async fn begin(&mut self, identity: Identity) -> Result<Snapshot> {
        self.require_current().await?;
        let earlier = self.begun.take().filter(|it| it.0 == identity);
        let is_new = earlier.is_none();
        let snapshot = match earlier {
            Some((_, earlier)) => earlier,
            None => self.mark("restoring-", Mark::Begun, identity).await?,
        };
        if let Err(refusal) = begin_work(self.fs, &snapshot, RESTORE_HOLD, self.top).await {
            if is_new {
                delete_unless_held(self.fs, &snapshot).await?;
            }
            return Err(refusal.into());
        }
        self.delete_before(Mark::Begun, &snapshot).await?;
        self.begun = Some((identity, snapshot.clone()));
        Ok(snapshot)
    }

    pub(super) async fn complete(&mut self, identity: Identity) -> Result<()> {
        let snapshot = self.mark("restored-", Mark::Done, identity).await?;
        self.delete_before(Mark::Done, &snapshot).await?;
        self.done = Some((identity, snapshot));
        Ok(())
    }

    /// Keeps the present state for the user.
    pub(super) async fn save(&self) -> Result<Snapshot> {
        self.take("before-restore-", Origin::User).await
    }

    pub(super) async fn end(&mut self) -> Result<()> {
        self.require_current().await?;
        if let Some((_, latest)) = &self.done {
            self.delete_before(Mark::Done, latest).await?;
        }
        for (_, snapshot) in self.list(Mark::Begun).await? {
            end_work(self.fs, &snapshot, RESTORE_HOLD, self.top).await?;
            delete_snapshot(self.fs, &snapshot).await?;
        }
        self.begun = None;
        Ok(())
    }

    /// An empty target starts anew. It still counts as unfinished if it did.
    pub(super) async fn forget(&mut self) -> Result<()> {
        for (_, snapshot) in self.list(Mark::Done).await? {
            delete_snapshot(self.fs, &snapshot).await?;
        }
        (self.done, self.begun) = (None, None);
        Ok(())
    }
}
