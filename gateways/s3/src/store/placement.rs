//! Chooses and prepares the place of a key's current version: a file at its path, a directory, or an escaped file.

use holdfast_common::InodeId;
use holdfast_proto::bucket::name_before;
use holdfast_proto::meta::{Kind, Resolve};

use super::entry::Places;
use super::transaction::{Transaction, path_conflict};
use super::{Bucket, Path};
use crate::error::Result;
use crate::key;

impl Bucket {
    /// The path of the key's current version, if it has one. This takes one request for any key.
    pub(crate) async fn locate(&self, key: &str) -> Result<Path> {
        key::check(key)?;
        let names = key::plain_names(key);
        let wanted = names.iter().map(|name| name.clone().into()).collect();
        let page = self.fs.resolve(Resolve { inode: InodeId::ROOT.0, names: wanted, key: key.to_owned() }).await?;
        Places::locate(key, names, page)
    }

    /// Whether an empty object of this key is a directory. That has no versions, so a key that already has some gets a file.
    pub(super) async fn is_folder(&self, transaction: &mut Transaction<'_>, path: &Path) -> Result<bool> {
        let fits = path.key.ends_with('/') && path.places.as_deref().is_some_and(Places::fits_plain);
        if !fits || !transaction.settings.is_versioned() {
            return Ok(fits);
        }
        let (_, mut older) = self.history(transaction, &path.key).await?;
        Ok(older.next().await?.is_none() && !path.is_escaped())
    }

    /// The directory and name for a file of this key. The caller has removed the current version.
    pub(super) async fn make_place(&self, transaction: &mut Transaction<'_>, path: &Path) -> Result<(u64, String)> {
        let places = path.places.as_deref().expect("the path of a key comes from locate");
        let plain = &places.plain;
        transaction.guard_path(path);
        if places.fits_plain() && !path.key.ends_with('/') && self.clear_name(transaction, plain).await? {
            return Ok((transaction.make_parents(plain)?, plain.name().to_owned()));
        }
        let escaped = places.escape();
        if !places.can_escape || escaped.target().is_some_and(|it| it.attr.kind() != Kind::File) {
            return Err(path_conflict());
        }
        Ok((transaction.make_parents(&escaped)?, escaped.name().to_owned()))
    }

    /// Whether a file can have this path. Removes a directory that was left behind there.
    async fn clear_name(&self, transaction: &mut Transaction<'_>, path: &Path) -> Result<bool> {
        let Some(other) = path.target().filter(|entry| entry.attr.kind() != Kind::File) else { return Ok(true) };
        let is_left = other.record.is_implicit && self.is_disposable(path).await?;
        if is_left {
            transaction.guard_state(&other.attr);
            transaction.unlink(path.parent(), path.name(), other);
        }
        Ok(is_left)
    }

    /// Treats the last [hidden](Path::hidden) object as replaced by the current one, so that no deletion uncovers it.
    pub(super) async fn retire_hidden(&self, mut transaction: Transaction<'_>, path: &Path) -> Result<()> {
        let Some(hidden) = path.hidden().pop() else { return Ok(()) };
        let Some(entry) = hidden.object(&transaction.settings) else { return Ok(()) };
        let is_distinct = path.object(&transaction.settings).is_some_and(|it| it.version() != entry.version());
        transaction.guard_path(path);
        transaction.guard_state(&entry.attr);
        if transaction.settings.is_versioned() && is_distinct && !entry.is_directory() {
            let (history, mut older) = self.history(&mut transaction, &path.key).await?;
            let name = name_before(older.peek().await?.map_or("", |newest| &newest.name));
            let directory = transaction.make_directory(&history)?;
            transaction.record(entry.attr.inode, &entry.record);
            transaction.rename((hidden.parent(), hidden.name()), (directory, &name));
        } else {
            transaction.vacate(&hidden, &entry);
        }
        transaction.commit().await?;
        self.prune_above(&hidden).await;
        Ok(())
    }
}
