//! Removes listed versions and escaped keys in batches, and the directories that they leave empty.

use super::histories::{current, new_version, path_of_current, retire};
use super::outliers::{Listing, Stored};
use crate::error::{Error, Result};
use crate::names::{Inode, find, split};
use crate::side::below;
use bytes::Bytes;
use futures::TryStreamExt as _;
use holdfast_client::FileSystem;
use holdfast_common::InodeId;
use holdfast_proto::bucket::VERSIONS;
use holdfast_proto::volume::{Removal, RemovedName, Remover, Requester};

const BATCH_MAX: usize = 128;
const EPERM: i32 = 1;

struct Batch<'a, F> {
    fs: &'a FileSystem,
    remover: Remover,
    names: Vec<(RemovedName, Stored)>,
    report: F,
}

impl<F: FnMut(&Stored, i32)> Batch<'_, F> {
    async fn add(&mut self, parent: InodeId, it: Stored) -> Result<()> {
        let (name, inode, is_directory) = (split(&it.path).1, it.inode.id.0, it.inode.is_directory());
        self.names.push((RemovedName { parent: parent.0, name, inode, is_directory }, it));
        if self.names.len() < BATCH_MAX { Ok(()) } else { self.flush().await }
    }

    async fn flush(&mut self) -> Result<()> {
        while !self.names.is_empty() {
            let names = self.names.iter().map(|it| it.0.clone()).collect();
            let requester = Some(Requester { top: InodeId::ROOT.0, ..Requester::default() });
            let errnos = self
                .fs
                .remove_names(Removal { names, requester, remover: Some(self.remover.clone()), ..Removal::default() })
                .await?;
            if errnos.is_empty() {
                return Err(Error::Interfered);
            }
            let handled = self.names.drain(..errnos.len().min(self.names.len())).zip(errnos);
            handled.filter(|((name, _), _)| !name.is_directory).for_each(|((_, it), errno)| (self.report)(&it, errno));
        }
        Ok(())
    }
}

/// Deletes a key as S3 would, so that it still has a latest version.
async fn hide(fs: &FileSystem, key: &str) -> Result<()> {
    let Some(file) = current(fs, key).await?.filter(Inode::was_put) else { return Ok(()) };
    retire(fs, &path_of_current(fs, key, file.id).await?, file.id, key, Some(new_version())).await
}

/// `report` sees each file, with an errno or 0. The listing must be of the live root.
/// A history that has a retained version stays whole, is reported once with EPERM, and ends with a delete marker.
pub async fn remove(
    fs: &FileSystem,
    mut listing: Listing<'_>,
    remover: Remover,
    report: impl FnMut(&Stored, i32),
) -> Result<()> {
    let mut batch = Batch { fs, remover, names: Vec::new(), report };
    // The directories above the next entry, each with its parent.
    let mut open = Vec::<(InodeId, Stored)>::new();
    let mut retained = None::<Bytes>;
    loop {
        let next = listing.try_next().await?;
        while let Some((parent, it)) =
            open.pop_if(|(_, it)| next.as_ref().is_none_or(|next| below(&next.path, &it.path).is_none()))
        {
            if it.path != VERSIONS {
                batch.add(parent, it).await?;
            }
        }
        let Some(it) = next else { return batch.flush().await };
        if let Some(key) = it.history().filter(|_| it.is_retained) {
            hide(fs, key).await?;
            (batch.report)(&it, EPERM);
            retained = Some(it.path.clone());
        }
        if retained.as_ref().is_some_and(|top| below(&it.path, top).is_some()) {
            continue;
        }
        let above = split(&it.path).0;
        if open.last().is_none_or(|(_, last)| last.path != above) {
            let Some(parent) = find(fs, InodeId::ROOT, &split(&above).0).await? else { continue };
            let Some(directory) = find(fs, parent.id, &split(&above).1).await? else { continue };
            open.push((parent.id, Stored::new(above, directory)));
        }
        let parent = open.last().map_or(InodeId::ROOT, |(_, last)| last.inode.id);
        if it.inode.is_directory() { open.push((parent, it)) } else { batch.add(parent, it).await? }
    }
}
