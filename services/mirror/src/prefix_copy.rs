//! Copies the older versions and escaped keys of a name out of a snapshot.

use crate::apply::Applier;
use crate::bucket::{KEYS_MAX, Stored, adopt, escaped, has_key, provide, versions};
use crate::catalog::{hidden_name, session};
use crate::error::{Error, Result};
use crate::gateways::STORE;
use crate::job::Job;
use crate::names::{Inode, find, join, remove, require, split};
use bytes::Bytes;
use futures::{FutureExt as _, TryStreamExt as _};
use holdfast_client::FileSystem;
use holdfast_common::{InodeFlags, InodeId};
use holdfast_proto::bucket::moved_key;
use holdfast_proto::meta::Attr;
use holdfast_spill::{Map, Store};

/// Creates the missing directories above a path, as a put would, if the snapshot has nothing else than such directories there.
/// `from` is the same place in the snapshot.
pub async fn recreate_parents(fs: &FileSystem, root: InodeId, from: &[u8], path: &[u8]) -> Result<()> {
    let parent = split(&Bytes::copy_from_slice(path)).0;
    let (mut missing, mut former) = (parent.clone(), split(&Bytes::copy_from_slice(from)).0);
    while find(fs, InodeId::ROOT, &missing).await?.is_none() {
        let is_plain = |it: Inode| {
            it.object().is_implicit
                && it.attr.mode & 0o777 == 0o755
                && it.attr.flags & InodeFlags::ACCESS_ACL.bits() == 0
        };
        if former.is_empty() || !find(fs, root, &former).await?.is_some_and(is_plain) {
            return Err(Error::NoParent(String::from_utf8_lossy(&missing).into()));
        }
        (missing, former) = (split(&missing).0, split(&former).0);
    }
    provide(fs, InodeId::ROOT, &parent).await.map(drop)
}

/// Copies the keys of a name that were escaped above it, unless they exist. `place` gives the path for a key within `top`.
pub(crate) async fn copy_escaped(
    job: &Job,
    fs: &FileSystem,
    (root, name): (InodeId, &[u8]),
    top: InodeId,
    place: impl Fn(&Stored) -> Option<Bytes>,
) -> Result<()> {
    let mut all = escaped(fs, root, name);
    while let Some(it) = all.try_next().await? {
        let Some(path) = place(&it) else { continue };
        if find(fs, top, &path).await?.is_none() {
            let (above, name) = split(&path);
            let applier = Applier::new(job, fs, provide(fs, top, &above).await?, None).in_bucket().await?;
            applier.copy(it.inode.id, name).await?;
            applier.finish().await?;
        }
    }
    Ok(())
}

/// The histories of a snapshot's keys whose counterparts in the live bucket have no version at all.
pub(crate) struct Histories {
    from: Bytes,
    to: Bytes,
    /// Their directories, by path.
    wanted: Map<Bytes, InodeId>,
}

impl Histories {
    /// `root` is that of a snapshot of the volume. `count` sees each inode that would be copied.
    pub(crate) async fn find(
        fs: &FileSystem,
        root: InodeId,
        from: Bytes,
        to: Bytes,
        mut count: impl FnMut(Attr) + Send,
    ) -> Result<Self> {
        let (wanted, mut is_wanted) = (Store::default().map(), false);
        let checks = versions(fs, root, &from).map_ok(|it| {
            let key = it.history().map(|key| moved_key(key, &from, &to));
            async move {
                let is_missing = match key {
                    Some(Some(key)) => Some(!has_key(fs, &key).await?),
                    other => other.map(|_| false),
                };
                Result::<_>::Ok((it, is_missing))
            }
            .boxed()
        });
        let mut all = checks.try_buffered(KEYS_MAX);
        while let Some((it, is_missing)) = all.try_next().await? {
            is_wanted = is_missing.unwrap_or(is_wanted);
            if is_missing == Some(true) {
                wanted.insert(&it.path, &it.inode.id)?;
            }
            if is_wanted {
                count(it.inode.attr);
            }
        }
        drop(all);
        Ok(Self { from, to, wanted })
    }

    pub(crate) fn is_empty(&self) -> Result<bool> {
        Ok(self.wanted.is_empty()?)
    }

    /// The copies keep their IDs, and have no locks. They appear when all are complete; until then, they are in a directory
    /// of `.s3` that [`crate::clean_up`] removes with the session's temporary snapshot.
    pub(crate) async fn copy(&self, job: &Job, fs: &FileSystem) -> Result<()> {
        if self.is_empty()? {
            return Ok(());
        }
        let (store, hidden) = (require(fs, InodeId::ROOT, STORE).await?.id, hidden_name(session(fs)?));
        let staging = provide(fs, store, &hidden).await?;
        let applier = Applier::new(job, fs, staging, None);
        let mut wanted = self.wanted.reader();
        while let Some(page) = wanted.next().await? {
            let (mut copies, mut last) = (Vec::new(), (Bytes::new(), staging));
            for (path, inode) in page {
                let above = split(&path).0;
                if above != last.0 {
                    last = (above.clone(), provide(fs, staging, &above).await?);
                }
                copies.push((inode, last.1, path));
            }
            applier.copy_all(copies).await?;
        }
        applier.finish().await?;
        adopt(fs, &join(STORE, &hidden), &self.from, &self.to).boxed().await?;
        remove(fs, vec![(store, hidden)]).await
    }
}
