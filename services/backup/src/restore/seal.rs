//! Keeps users out of a target while its files are between two states.
//!
//! The top directory has mode 0. A volume's root also has a `.s3` without a record, for which gateways refuse all requests.
//! Another directory has a record that hides it from them.

use super::attributes;
use super::tree::Tree;
use crate::archive::{Node, Place, STAGING, Start};
use crate::error::Result;
use crate::inspect::STORE;
use bytes::Bytes;
use holdfast_client::{NewNode, Owner, RenameMode, SetAttributes};
use holdfast_common::InodeId;
use holdfast_mirror::attributes::set_record;
use holdfast_mirror::names::{Inode, find, paths_of, remove, stat};
use holdfast_mirror::{delete_snapshot, snapshots};
use holdfast_proto::meta::Code;
use holdfast_proto::object::Record;
use holdfast_proto::snapshots::live;
use holdfast_volume::{as_path, unless};

pub(super) struct Seal {
    /// The `.s3` of the base.
    store: Option<Inode>,
}

pub(super) async fn close(tree: &Tree) -> Result<Seal> {
    let (fs, top, root) = (&tree.fs, tree.unprotected(&Place::default()).await?.id, Owner { uid: 0, gid: 0 });
    unless(Code::Exists, fs.create_node(top, STAGING, NewNode::Directory, 0_u32, root).await)?;
    fs.set_attributes(top, SetAttributes { mode: Some(0), ..SetAttributes::default() }).await?;
    if top != InodeId::ROOT {
        set_record(fs, top, Some(Record { is_restoring: true, ..Record::default() }.to_bytes())).await?;
        return Ok(Seal { store: None });
    }
    match find(fs, top, STORE).await? {
        None => _ = fs.create_node(top, STORE, NewNode::Directory, 0_u32, root).await?,
        Some(store) if store.record.is_some() && store.protection().is_empty() => {
            set_record(fs, store.id, None).await?;
        }
        Some(_) => {}
    }
    Ok(Seal { store: find(fs, tree.base.root(), STORE).await? })
}

impl Seal {
    /// Removes what was detached, and completes the top directory.
    pub(super) async fn open(self, tree: &Tree, start: &Start, directory: &Node, owns_schedules: bool) -> Result<()> {
        let (fs, top, staging) = (&tree.fs, tree.top, tree.staging().await?);
        if top == InodeId::ROOT
            && let Some(store) = find(fs, top, STORE).await?
            && store.record.is_none()
        {
            let former = self.store.filter(|it| live(it.id) == store.id).and_then(|it| it.record);
            if !start.has_store {
                fs.rename(top, STORE, staging, STORE, RenameMode::Replace).await?;
            } else if let Some((record, _)) = former {
                set_record(fs, store.id, Some(record)).await?;
            }
        }
        if owns_schedules {
            delete_scheduled_snapshots(tree, staging).await?;
        }
        remove(fs, vec![(top, Bytes::from_static(STAGING))]).await?;
        tree.set_storage(directory, top, stat(fs, top).await?.attr.flags).await?;
        attributes::set(fs, top, directory).await?;
        attributes::protect(fs, top, directory).await?;
        Ok(fs.sync_all().await?)
    }
}

/// Restored schedules have taken snapshots, which would keep their directories from being removed.
async fn delete_scheduled_snapshots(tree: &Tree, staging: InodeId) -> Result<()> {
    let Some(above) = paths_of(&tree.fs, staging).await?.pop() else { return Ok(()) };
    for snapshot in snapshots(&tree.fs).await?.iter().filter(|it| it.is_scheduled()) {
        let paths = paths_of(&tree.fs, InodeId(snapshot.directory)).await?;
        if paths.iter().any(|path| as_path(path).starts_with(as_path(&above))) {
            delete_snapshot(&tree.fs, snapshot).await?;
        }
    }
    Ok(())
}
