//! The files of a tree that have data: written or copied and synced, published as git and editors do it, or overwritten.

use holdfast_client::{Error, FileHandle, OpenMode, RenameMode, SetAttributes, XattrMode};
use holdfast_common::{InodeId, Owner};

use crate::programs::{Desk, for_all};
use crate::scenario::Feature;

/// Names in the tree's top directory that the model leaves out.
pub(super) const DRAFT: &[u8] = b"draft";
pub(super) const SOURCE: &[u8] = b"source";
const DATA: &str = "data";

type Name<'a> = (InodeId, &'a [u8]);

pub(super) struct Files {
    top: InodeId,
    number: u32,
    source: InodeId,
    /// A closed and unsynced file, with its owner.
    draft: Option<(InodeId, u32)>,
}

/// Creates a file, fills it and closes it.
async fn create(
    desk: &Desk,
    (parent, name): Name<'_>,
    (mode, owner): (u32, Owner),
    fill: impl AsyncFnOnce(InodeId, FileHandle) -> Result<(), Error>,
) -> Result<InodeId, Error> {
    let losses = desk.lost_sessions();
    let created = desk.fs.create(parent, name, mode, owner, false, for_all()).await;
    let (made, handle) = created.inspect_err(|_| desk.truth().not_opened(desk.client))?;
    let is_tracked = desk.truth().opened(made.inode, &desk.key, losses);
    let filled = fill(made.inode, handle).await;
    if is_tracked {
        desk.truth().closes(made.inode, desk.client);
    }
    desk.fs.release(handle).await.and(filled).map(|()| made.inode)
}

async fn empty(desk: &Desk, inode: InodeId) -> Result<(), Error> {
    desk.fs.set_attributes(inode, SetAttributes { size_bytes: Some(0), ..SetAttributes::default() }).await.map(drop)
}

/// A link neither awaits nor reports data that was refused for lack of space.
pub(super) fn may_link_without_data(desk: &Desk) -> bool {
    let causes =
        [Feature::FullDisks, Feature::OneFullDisk, Feature::SmallDisks, Feature::Quota, Feature::FilledMetanodes];
    causes.into_iter().any(|it| desk.features().has(it))
}

fn assert_committed(desk: &Desk, inode: InodeId) {
    let size_bytes = desk.truth().log.table().get_attr(inode).map(|attr| attr.size_bytes);
    assert_eq!(size_bytes, Ok(DATA.len() as u64), "a synced file has another size");
}

/// Syncs the mount, and each file that has lost unsynced data. Returns whether no loss was left to report.
pub(super) async fn settle(desk: &Desk) -> Result<bool, Error> {
    let lost = desk.fs.once(|fs| async move { fs.sync_and_report(false).await.map(|_| fs.untold_losses()) }).await?;
    for inode in &lost {
        let handle = desk.fs.open(*inode, OpenMode { read: true, ..OpenMode::default() }).await?;
        let _reported = desk.sync(handle).await;
        desk.fs.release(handle).await?;
    }
    desk.fs.sync_all().await.map(|()| lost.is_empty())
}

impl Files {
    pub(super) async fn new(desk: &Desk, top: InodeId, number: u32) -> Result<Self, Error> {
        let write = async |_, handle| desk.fs.write(handle, 0, DATA.into(), false).await;
        let source = create(desk, (top, SOURCE), (0o644, Owner::ROOT), write).await?;
        Ok(Self { top, number, source, draft: None })
    }

    pub(super) async fn create_synced(
        &self,
        desk: &mut Desk,
        name: Name<'_>,
        mode: u32,
        owner: Owner,
    ) -> Result<(), Error> {
        let (copies, desk) = (desk.random.chance(50), &*desk);
        let fill = async |inode, handle| {
            let written = if copies { self.copy(desk, handle).await } else { Ok(0) };
            let written = match written {
                Ok(0) => desk.fs.write(handle, 0, DATA.into(), false).await,
                other => other.map(drop),
            };
            desk.sync(handle).await.and(written).map(|()| assert_committed(desk, inode))
        };
        create(desk, name, (mode, owner), fill).await.map(drop)
    }

    async fn copy(&self, desk: &Desk, to: FileHandle) -> Result<u64, Error> {
        let from = desk.fs.open(self.source, for_all()).await?;
        let copied = desk.fs.copy_range((from, 0), (to, 0), 1 << 20, false).await;
        desk.fs.release(from).await.and(copied)
    }

    /// Writes the draft unless it exists, and returns its owner.
    pub(super) async fn draft(&mut self, desk: &mut Desk) -> Result<u32, Error> {
        if let Some((_, uid)) = self.draft {
            return Ok(uid);
        }
        let uid = desk.truth().sharing.number();
        let is_elaborate = desk.random.chance(30);
        let desk = &*desk;
        let fill = async |inode, handle| {
            if is_elaborate {
                empty(desk, inode).await?;
                desk.fs.set_xattr(inode, b"user.a", DATA.into(), XattrMode::Create).await?;
            }
            desk.fs.write(handle, 0, DATA.into(), false).await
        };
        self.draft = Some((create(desk, (self.top, DRAFT), (0o644, Owner { uid, gid: 1 }), fill).await?, uid));
        Ok(uid)
    }

    pub(super) async fn publish(
        &mut self,
        desk: &mut Desk,
        (parent, name): Name<'_>,
        links: bool,
    ) -> Result<(), Error> {
        let (inode, uid) = self.draft.take().expect("it was written for this change");
        if !links || !may_link_without_data(desk) {
            desk.truth().trees.live.entry(self.number).and_modify(|tree| _ = tree.published.insert(uid));
        }
        if links {
            desk.fs.link(inode, parent, name).await?;
            desk.fs.unlink(self.top, DRAFT).await?;
        } else {
            desk.fs.rename(self.top, DRAFT, parent, name, RenameMode::Replace).await?;
        }
        // Other changes then come between the creation of the next draft and its publication.
        if desk.random.chance(50) { self.draft(desk).await.map(drop) } else { Ok(()) }
    }

    pub(super) async fn overwrite(&self, desk: &Desk, inode: InodeId, uid: u32) -> Result<(), Error> {
        desk.truth().trees.live.entry(self.number).and_modify(|tree| _ = tree.published.remove(&uid));
        let handle = desk.fs.open(inode, for_all()).await?;
        let written = async {
            empty(desk, inode).await?;
            desk.fs.write(handle, 0, DATA.into(), false).await?;
            desk.fs.flush(handle).await
        };
        let written = written.await.map(|()| assert_committed(desk, inode));
        // Only an fsync clears a loss.
        let synced = if written.is_ok() { Ok(()) } else { desk.sync(handle).await };
        desk.fs.release(handle).await.and(synced).and(written)
    }
}
