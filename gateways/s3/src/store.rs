//! A volume as a bucket.
//!
//! Every change reads what it depends on, and sends one transaction whose guards repeat what was read. If another gateway or a mount was
//! faster, it starts again. `docs/internals/formats/objects.md` describes the directory `.s3`.

mod classes;
mod entry;
mod histories;
mod listing;
mod locks;
mod objects;
mod permissions;
mod placement;
mod places;
mod protection;
mod pruning;
mod rehashing;
mod sync_headers;
mod transaction;
mod uploads;

pub(crate) use entry::{Entry, Path, signed};
pub(crate) use histories::{Edit, History, Slot};
pub(crate) use listing::{Cursor, Scope, Versions};
pub(crate) use objects::{Actor, Condition};
pub(crate) use uploads::Upload;

use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::time::Duration;

use holdfast_client::tree::File;
use holdfast_client::{Error, FileSystem};
use holdfast_common::limits::XATTR_VALUE_BYTES_MAX;
use holdfast_common::{InodeFlags, InodeId, random_bytes};
use holdfast_proto::Wire as _;
use holdfast_proto::meta::step::Change;
use holdfast_proto::meta::{Code, Kind, Protect, Resolve};
use holdfast_proto::object::{self, Record};
use holdfast_volume::{close, unless};
use hyper::StatusCode;
use parking_lot::Mutex;
use s3s::s3_error;
use tokio::sync::OwnedSemaphorePermit;

use crate::error::{Result, custom, require, unavailable};
use crate::key::{self, STORE};
use crate::keys::Keys;
use crate::settings::Settings;
use transaction::Transaction;

const ATTEMPTS_MAX: u64 = 64;
/// A record is an extended attribute, which begins with a data version.
const RECORD_BYTES_MAX: usize = XATTR_VALUE_BYTES_MAX - size_of::<u64>();
const TURNS_COUNT: usize = 1024;
const CREATING_COUNT: usize = 64;

/// Lets the requests of one gateway for the same name take turns.
pub(crate) struct Turns(Vec<tokio::sync::Mutex<()>>, RandomState);

impl Turns {
    pub(crate) fn new() -> Self {
        Self::of_count(TURNS_COUNT)
    }

    fn of_count(count: usize) -> Self {
        Self((0..count).map(|_| Default::default()).collect(), RandomState::new())
    }

    fn of(&self, name: &str) -> &tokio::sync::Mutex<()> {
        &self.0[usize::try_from(self.1.hash_one(name) % self.0.len() as u64).unwrap_or(0)]
    }

    pub(crate) async fn take(&self, name: &str) -> tokio::sync::MutexGuard<'_, ()> {
        self.of(name).lock().await
    }
}

fn random_id() -> Result<String> {
    random_bytes::<12>().map(hex::encode).map_err(unavailable)
}

pub(crate) struct Bucket {
    pub(crate) name: String,
    pub(crate) fs: FileSystem,
    keys: Arc<Keys>,
    settings: Mutex<Arc<Settings>>,
    reading_settings: tokio::sync::Mutex<()>,
    hashing: tokio::sync::Mutex<()>,
    turns: Turns,
    /// For directories. Taken after the turn of a key.
    creating: Turns,
    /// Its place among the open buckets.
    place: Option<OwnedSemaphorePermit>,
}

impl Drop for Bucket {
    /// Nothing that was acknowledged is unflushed.
    fn drop(&mut self) {
        let (fs, place) = (self.fs.clone(), self.place.take());
        tokio::spawn(async move {
            // A deleted volume never answers.
            let closing = tokio::spawn(async move { close(&fs).await });
            drop((tokio::time::timeout(Duration::from_millis(200), closing).await, place));
        });
    }
}

impl Bucket {
    pub(crate) fn new(name: &str, fs: FileSystem, keys: Arc<Keys>, place: OwnedSemaphorePermit) -> Self {
        Self {
            name: name.to_owned(),
            fs,
            keys,
            settings: Mutex::default(),
            reading_settings: Default::default(),
            hashing: Default::default(),
            turns: Turns::new(),
            creating: Turns::of_count(CREATING_COUNT),
            place: Some(place),
        }
    }

    async fn resolve(&self, inode: u64, names: &[String]) -> Result<Vec<Entry>> {
        let page = self
            .fs
            .resolve(Resolve {
                inode,
                names: names.iter().map(|name| name.clone().into()).collect(),
                ..Resolve::default()
            })
            .await?;
        Ok(page.entries.into_iter().map(Entry::from).collect())
    }

    async fn path(&self, path: &str) -> Result<Path> {
        let names: Vec<_> = path.split_terminator('/').map(str::to_owned).collect();
        Ok(Path { found: self.resolve(InodeId::ROOT.0, &names).await?, names, key: path.to_owned(), places: None })
    }

    /// As they were last read.
    pub(crate) fn known_settings(&self) -> Arc<Settings> {
        Arc::clone(&self.settings.lock())
    }

    /// The current settings. While the client library has a lease on their directory, this sends no request.
    pub(crate) async fn settings(&self) -> Result<Arc<Settings>> {
        let known = self.known_settings();
        let now = match known.directory {
            Some(attr) => self.is_current(attr).await,
            None => self.fs.lookup(InodeId::ROOT, STORE.as_bytes()).await.map(|_| false),
        };
        match now {
            Ok(true) | Err(Error::Refused { code: Code::NotFound, .. }) => return Ok(known),
            Ok(false) | Err(Error::Refused { code: Code::Stale, .. }) => {}
            Err(error) => return Err(error.into()),
        }
        // Otherwise an older answer could be stored last.
        let _reading = self.reading_settings.lock().await;
        // Anything else of that name was made through a mount, and is not trusted.
        let stored =
            self.path(STORE).await?.target().map(|it| it.record.settings.clone().map(|stored| (it.attr, stored)));
        let settings = Arc::new(match stored {
            None => Settings::default(),
            Some(Some((attr, stored))) => Settings::parse(&self.name, Some(attr), stored)?,
            Some(None) => {
                return Err(s3_error!(
                    InvalidBucketState,
                    "The volume has a file or directory named .s3 that no gateway created; rename it."
                )
                .into());
            }
        });
        *self.settings.lock() = Arc::clone(&settings);
        Ok(settings)
    }

    /// Lets one key create a directory while its neighbors wait. The leader would refuse their transactions one after another.
    /// `None` after waiting: the directory probably exists now.
    async fn turn_to_create(&self, directory: &str) -> Option<tokio::sync::MutexGuard<'_, ()>> {
        let turn = self.creating.of(directory).try_lock().ok();
        if turn.is_none() {
            drop(self.creating.take(directory).await);
        }
        turn
    }

    /// Begins the next attempt of a change, which holds only under the settings that it sees.
    async fn attempt(&self, count: &mut u64) -> Result<Transaction<'_>> {
        if *count >= ATTEMPTS_MAX {
            return Err(custom(
                StatusCode::CONFLICT,
                "ConditionalRequestConflict",
                "The object keeps changing; try again.",
            ));
        }
        if *count > 1 {
            tokio::time::sleep(Duration::from_millis(RandomState::new().hash_one(()) % *count)).await;
        }
        let settings = if *count == 0 { self.known_settings() } else { self.settings().await? };
        *count += 1;
        require!(!settings.stored.is_sealed, NoSuchBucket);
        Ok(Transaction::new(&self.fs, settings))
    }

    pub(crate) async fn change_settings(&self, change: impl Fn(&mut object::Settings)) -> Result<()> {
        let mut count = 0;
        loop {
            let mut transaction = self.attempt(&mut count).await?;
            let mut stored = transaction.settings.stored.clone();
            change(&mut stored);
            let record = Record { settings: Some(stored.clone()), ..Record::default() };
            require!(
                record.encoded_len() <= RECORD_BYTES_MAX,
                MetadataTooLarge,
                "The settings of a bucket exceed 64 KiB."
            );
            transaction.store_settings(&self.path(STORE).await?, Settings::parse(&self.name, None, stored)?.stored);
            if transaction.commit().await? {
                return self.settings().await.map(drop);
            }
        }
    }

    /// Makes an empty bucket refuse all changes, of mounts too, so that its volume can be deleted.
    pub(crate) async fn seal(&self) -> Result<()> {
        require!(Cursor::objects(self, &Scope::default()).expecting(1).next().await?.is_none(), BucketNotEmpty);
        // The last object may just have gone to the trash.
        self.check_unprotected().await?;
        self.prune_all().await?;
        let mut count = 0;
        while !self.settings().await?.stored.is_sealed {
            let (mut transaction, path) = (self.attempt(&mut count).await?, self.path(key::VERSIONS).await?);
            let names = self.fs.read_directory(InodeId::ROOT, 0, 2, false).await?.entries;
            let has_versions = Cursor::indexed(self, key::VERSIONS, &Scope::default()).await?.next().await?.is_some();
            require!(names.iter().all(|entry| entry.name == STORE) && !has_versions, BucketNotEmpty);
            path.found.iter().for_each(|entry| transaction.guard_state(&entry.attr));
            transaction.store_settings(&path, object::Settings { is_sealed: true, ..Default::default() });
            transaction.push(Change::Protect(Protect { inode: InodeId::ROOT.0, flags: InodeFlags::IMMUTABLE.bits() }));
            transaction.commit().await?;
        }
        Ok(())
    }

    /// A file without a name, with the owner and default ACL of the deepest existing directory of the path.
    async fn stage(&self, path: &Path) -> Result<File> {
        for directory in path.ancestors().iter().rev().filter(|entry| entry.is_directory()) {
            match File::create_unnamed(&self.fs, InodeId(directory.attr.inode), directory.owner()).await {
                Err(Error::Refused { code: Code::NotFound | Code::Stale, .. }) => {}
                created => return Ok(created?),
            }
        }
        Err(unavailable("cannot create a file"))
    }

    /// `None` if it has been deleted since it was found.
    pub(crate) async fn open(&self, entry: &Entry) -> Result<Option<File>> {
        Ok(unless(Code::Stale, File::open(&self.fs, InodeId(entry.attr.inode), File::READ).await)?)
    }

    /// Fails if a mount has written to an open file since it was found.
    pub(crate) async fn check_unmodified(&self, entry: &Entry) -> Result<()> {
        let (inode, version) = (entry.attr.inode, entry.attr.data_version);
        let is_same = self.fs.raw_attributes(InodeId(inode)).await?.data_version == version
            || self.resolve(inode, &[]).await?.iter().all(|now| now.attr.data_version == version);
        require!(is_same, SlowDown, "The file was modified while it was being read.");
        Ok(())
    }

    pub(crate) async fn find_task_file(&self, name: &str) -> Result<Option<Entry>> {
        Ok(self.path(&format!("{STORE}/{name}")).await?.target().cloned())
    }

    /// An empty file in `.s3`, whose record holds the state of a background task.
    pub(crate) async fn task_file(&self, name: &str) -> Result<Entry> {
        let mut count = 0;
        loop {
            let (mut transaction, path) =
                (self.attempt(&mut count).await?, self.path(&format!("{STORE}/{name}")).await?);
            if let Some(entry) = path.target() {
                return Ok(entry.clone());
            }
            let parent = transaction.make_parents(&path)?;
            transaction.create((parent, name), Kind::File, &path, &Record::default());
            transaction.commit().await?;
        }
    }

    /// False if the entry has changed.
    pub(crate) async fn store_record(&self, entry: &Entry) -> Result<bool> {
        let mut transaction = Transaction::unconditional(&self.fs, self.known_settings());
        transaction.guard_state(&entry.attr);
        transaction.record(entry.attr.inode, &entry.record);
        transaction.commit().await
    }
}
