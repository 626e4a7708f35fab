//! Journals of databases. A database replays whichever journal it finds beside it, so one may return only with the state that it belongs to (decision 27).

use std::collections::BTreeMap;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use crate::{as_path, each};
use anyhow::{Error, Result};

use super::selection::{Chosen, PAUSE_NS};
use super::{Entry, Store};

/// What SQLite and DuckDB append to the name of a database.
const SUFFIXES: [&[u8]; 4] = [b"-journal", b"-wal", b"-shm", b".wal"];

pub(super) fn database_of(journal: &Path) -> Option<&Path> {
    let database = SUFFIXES.iter().find_map(|suffix| journal.as_os_str().as_bytes().strip_suffix(*suffix))?;
    (!database.ends_with(b"/")).then(|| as_path(database))
}

/// The deleted journals of one path.
struct Versions<'a> {
    database: &'a Path,
    entries: Vec<&'a Entry>,
    /// The target has a file where the database would go.
    is_taken: bool,
}

/// The entries that are named like the journal of a file that exists, or is in the trash.
pub(super) struct Journals<'a>(BTreeMap<&'a Path, Versions<'a>>);

impl<'a> Journals<'a> {
    pub(super) async fn find(store: &impl Store, from: &Path, to: &Path, entries: &[&'a Entry]) -> Result<Self> {
        let mut files = BTreeMap::<&Path, Vec<&Entry>>::new();
        for &entry in entries.iter().filter(|it| !it.is_directory && it.path != from) {
            files.entry(&entry.path).or_default().push(entry);
        }
        let files = &files;
        let lookups = files.iter().filter_map(|(&path, entries)| {
            let database = database_of(path)?;
            let relative = database.strip_prefix(from).ok()?;
            Some(async move {
                let is_taken = has_file(store, &to.join(relative)).await?;
                let is_journal = is_taken || files.contains_key(database) || has_file(store, database).await?;
                Ok::<_, Error>(is_journal.then(|| (path, Versions { database, entries: entries.clone(), is_taken })))
            })
        });
        let found: Vec<_> = each(lookups.collect(), |lookup| lookup).await?;
        Ok(Self(found.into_iter().flatten().collect()))
    }

    /// The journals of one database, which lie outside its path.
    pub(super) fn beside(database: &'a Path, entries: &'a [Entry]) -> Self {
        let mut journals = BTreeMap::new();
        for entry in entries.iter().filter(|it| !it.is_directory && database_of(&it.path) == Some(database)) {
            let none = Versions { database, entries: Vec::new(), is_taken: false };
            journals.entry(entry.path.as_path()).or_insert(none).entries.push(entry);
        }
        Self(journals)
    }

    pub(super) fn contains(&self, entry: &Entry) -> bool {
        !entry.is_directory && self.0.contains_key(entry.path.as_path())
    }

    /// The journals that were deleted with the chosen databases.
    pub(super) async fn of(&self, store: &impl Store, chosen: &Chosen<'a>) -> Result<Vec<&'a Entry>> {
        let checks = self.0.values().filter(|it| !it.is_taken).filter_map(|versions| {
            let database = *chosen.get(versions.database)?;
            let mut beside = versions.entries.iter().copied().filter(|it| it.parent == database.parent);
            let journal = beside.clone().find(|it| it.id > database.id).or_else(|| beside.next_back())?;
            Some(async move {
                // Either may just have expired.
                let of_journal = store.inspect(journal.inode).await?;
                let of_database = store.inspect(database.inode).await?;
                Ok::<_, Error>(of_journal.zip(of_database).and_then(|(own, its)| {
                    belongs((journal, own.btime_ns), (database, its.btime_ns), its.mtime_ns).then_some(journal)
                }))
            })
        });
        let found: Vec<_> = each(checks.collect(), |check| check).await?;
        Ok(found.into_iter().flatten().collect())
    }
}

/// Whether a journal was deleted with its database, and not by it. Each comes with the time of its creation.
pub(super) fn belongs(
    (journal, journal_created_ns): (&Entry, i64),
    (database, created_ns): (&Entry, i64),
    written_ns: i64,
) -> bool {
    if journal.id > database.id {
        return journal_created_ns <= database.removed_ns;
    }
    let is_near = database.removed_ns.saturating_sub(journal.removed_ns) <= PAUSE_NS;
    let idle_ns = journal.removed_ns.saturating_sub(written_ns.max(created_ns));
    if journal.is_by_gateway {
        return idle_ns >= 0 || (database.is_by_gateway && is_near && created_ns <= journal.removed_ns);
    }
    if journal.is_by_tool() {
        return idle_ns >= 0 || journal.remover == database.remover;
    }
    // SQLite commits by deleting a rollback journal right after it has written the database.
    // A log that it has checkpointed, in contrast, can be replayed again.
    let is_rollback = journal.path.as_os_str().as_bytes().ends_with(b"-journal");
    journal.program() == database.program() && if is_rollback { is_near && idle_ns > PAUSE_NS } else { idle_ns >= 0 }
}

/// Journals that are not chosen, although the program that deleted a chosen database may have deleted them with it.
pub(super) fn doubtful<'a>(entries: &'a [Entry], chosen: &Chosen<'_>) -> Chosen<'a> {
    let is_doubtful = |journal: &&Entry| {
        let database = database_of(&journal.path).and_then(|path| chosen.get(path));
        database.is_some_and(|database| {
            !database.is_directory
                && (database.parent, database.program()) == (journal.parent, journal.program())
                && database.removed_ns.abs_diff(journal.removed_ns) <= PAUSE_NS.unsigned_abs()
                && !chosen.contains_key(journal.path.as_path())
                && !journal.path.as_os_str().as_bytes().ends_with(b"-shm")
        })
    };
    entries.iter().filter(is_doubtful).map(|it| (it.path.as_path(), it)).collect()
}

async fn has_file(store: &impl Store, path: &Path) -> Result<bool> {
    Ok(store.find(path).await?.is_some_and(|it| it.is_file))
}
