//! Reads and edits the whole history of a key, for imports. Versions keep their IDs and times, and cause no events.

use holdfast_client::{SetAttributes, SetTime};
use holdfast_common::InodeId;
use holdfast_proto::bucket::history_of;
use holdfast_proto::object::Record;
use tokio::sync::MutexGuard;

use super::transaction::Transaction;
use super::{Bucket, Cursor, Entry, Path};
use crate::error::{Result, require};

/// Each may carry a record of 64 KiB.
const EDITS_PER_TRANSACTION: usize = 12;

/// The place of a version in the history of its key.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Slot {
    Current,
    /// Newer versions have lower numbers.
    Older(u64),
}

impl Slot {
    /// As in [`Entry::name`].
    pub(crate) fn name(self) -> String {
        match self {
            Self::Current => String::new(),
            Self::Older(number) => format!("{number:016x}"),
        }
    }
}

impl Entry {
    pub(crate) fn slot(&self) -> Slot {
        if self.name.is_empty() {
            Slot::Current
        } else {
            Slot::Older(u64::from_str_radix(&self.name, 16).unwrap_or(u64::MAX))
        }
    }
}

pub(crate) enum Edit<'a> {
    Remove(&'a Entry),
    Move(&'a Entry, Slot),
    /// A staged file that was synced.
    Add(InodeId, &'a Record, Slot),
    /// The only version of its key, empty and without an ID. It becomes a directory if it can.
    AddFolder(InodeId, &'a Record),
}

/// The places of a key's versions.
pub(crate) struct History {
    pub(crate) path: Path,
    /// `None` in a bucket without versioning.
    older: Option<Path>,
    /// The inode of the current version, after the edits so far.
    current: Option<u64>,
    is_outdated: bool,
}

impl History {
    /// The topmost directory that these edits would create, if other keys may need it too.
    fn missing_directory(&self, edits: &[Edit<'_>]) -> Option<String> {
        edits.iter().find_map(|edit| {
            let path = match edit {
                Edit::Add(_, _, Slot::Current) => self.path.plain(),
                Edit::Add(..) => self.older.as_ref()?,
                _ => return None,
            };
            path.missing_directory()
        })
    }
}

impl Bucket {
    async fn locate_history(&self, key: &str) -> Result<History> {
        let settings = self.known_settings();
        let older =
            async { if settings.is_versioned() { self.path(&history_of(key)).await.map(Some) } else { Ok(None) } };
        let (path, older) = futures::future::try_join(Box::pin(self.locate(key)), Box::pin(older)).await?;
        Ok(History { current: path.object(&settings).map(|it| it.attr.inode), path, older, is_outdated: false })
    }

    /// Returns the newest version first.
    pub(crate) async fn read_history(&self, key: &str, count_max: usize) -> Result<(History, Vec<Entry>)> {
        let history = self.locate_history(key).await?;
        let mut entries = Vec::from_iter(history.path.object(&self.known_settings()));
        if let Some(older) = &history.older {
            let mut cursor = Cursor::directory(self, older, key, "");
            while let Some(entry) = cursor.next().await? {
                require!(entries.len() < count_max, InvalidRequest, "The key has more than {} versions.", count_max);
                entries.push(entry);
            }
        }
        Ok((history, entries))
    }

    pub(crate) async fn set_time(&self, inode: InodeId, time_ns: i64) -> Result<()> {
        let set = SetAttributes { mtime: Some(SetTime::At(time_ns)), ..SetAttributes::default() };
        Ok(self.fs.set_attributes(inode, set).await.map(drop)?)
    }

    async fn relocate(&self, history: &mut History) -> Result<()> {
        let now = self.locate_history(&history.path.key).await?;
        require!(now.current == history.current, OperationAborted, "Another client has changed the key.");
        *history = now;
        Ok(())
    }

    async fn turn_to_edit(&self, history: &mut History, edits: &[Edit<'_>]) -> Result<Option<MutexGuard<'_, ()>>> {
        while let Some(directory) = history.missing_directory(edits) {
            let turn = self.turn_to_create(&directory).await;
            self.relocate(history).await?;
            if turn.is_some() && history.missing_directory(edits) == Some(directory) {
                return Ok(turn);
            }
        }
        Ok(None)
    }

    /// Applies the edits in order. Fails if a client has replaced the current version meanwhile.
    pub(crate) async fn edit_history(&self, history: &mut History, edits: &[Edit<'_>]) -> Result<()> {
        for batch in edits.chunks(EDITS_PER_TRANSACTION) {
            let (_turn, mut count) = (Box::pin(self.turn_to_edit(history, batch)).await?, 0);
            loop {
                let mut transaction = self.attempt(&mut count).await?;
                if history.is_outdated {
                    self.relocate(history).await?;
                }
                history.is_outdated = true;
                let current = Box::pin(self.plan_edits(&mut transaction, history, batch)).await?;
                if transaction.commit().await? {
                    history.current = current;
                    break;
                }
            }
        }
        if edits.iter().any(|edit| matches!(edit, Edit::Remove(_) | Edit::Move(..))) {
            Box::pin(self.prune_above(&history.path)).await;
            Box::pin(self.prune(&history_of(&history.path.key))).await;
        }
        Ok(())
    }

    /// Returns the inode of the file that is current afterwards.
    async fn plan_edits(
        &self,
        transaction: &mut Transaction<'_>,
        history: &History,
        edits: &[Edit<'_>],
    ) -> Result<Option<u64>> {
        let (path, mut current, mut added) = (&history.path, history.current, None);
        let extends =
            edits.iter().any(|it| matches!(it, Edit::Move(_, Slot::Older(_)) | Edit::Add(_, _, Slot::Older(_))));
        require!(
            history.older.is_some() || !extends,
            InvalidRequest,
            "The key has versions, but the bucket has no versioning."
        );
        transaction.guard_path(path);
        let older = match &history.older {
            Some(older) if extends => transaction.make_directory(older)?,
            older => older.as_ref().map_or(0, |it| it.deepest().attr.inode),
        };
        for edit in edits {
            if let Edit::Remove(entry) | Edit::Move(entry, _) = edit {
                current.take_if(|inode| *inode == entry.attr.inode);
                // A directory changes with every key below it, and cannot be an older version.
                if entry.is_directory() {
                    transaction.vacate(path, entry);
                    continue;
                }
                transaction.guard_state(&entry.attr);
            }
            match *edit {
                Edit::Remove(entry) if entry.name.is_empty() => transaction.vacate(path, entry),
                Edit::Remove(entry) => transaction.unlink(older, &entry.name, entry),
                Edit::Move(entry, Slot::Current) => {
                    let (parent, name) = self.make_place(transaction, path).await?;
                    transaction.rename((older, &entry.name), (parent, &name));
                    current = Some(entry.attr.inode);
                }
                Edit::Move(entry, slot) if entry.name.is_empty() => {
                    transaction.record(entry.attr.inode, &entry.record);
                    transaction.rename((path.parent(), path.name()), (older, &slot.name()));
                }
                Edit::Move(entry, slot) => transaction.rename((older, &entry.name), (older, &slot.name())),
                Edit::AddFolder(_, record) if self.is_folder(transaction, path).await? => {
                    let directory = transaction.make_directory(path.plain())?;
                    transaction.record(directory, record);
                }
                Edit::AddFolder(inode, record) | Edit::Add(inode, record, Slot::Current) => {
                    added = Some((inode, record))
                }
                Edit::Add(inode, record, slot) => transaction.link(inode, (older, &slot.name()), record),
            }
        }
        // Last, because a transaction can refer only to the directory that it has created last.
        if let Some((inode, record)) = added {
            self.inherit(transaction, path.object(&self.known_settings()).as_ref(), inode).await?;
            let (parent, name) = self.make_place(transaction, path).await?;
            transaction.link(inode, (parent, &name), record);
            current = Some(inode.0);
        }
        Ok(current)
    }

    /// Replaces the record of a version, including its retention.
    pub(crate) async fn amend(&self, entry: &Entry, record: &Record) -> Result<()> {
        let mut transaction = Transaction::unconditional(&self.fs, self.known_settings());
        if !entry.is_directory() {
            transaction.guard_state(&entry.attr);
        }
        transaction.record(entry.attr.inode, record);
        if record.lock != entry.record.lock {
            transaction.enforce_lock(entry.attr.inode);
        }
        require!(transaction.commit().await?, OperationAborted, "Another client has changed the key.");
        Ok(())
    }
}
