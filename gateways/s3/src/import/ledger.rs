//! The file `.s3/import`, which names a volume's source and the settings that were imported from it.
//!
//! It tells a repeated import from one into a volume with other data, and an imported setting from one that was changed afterwards.

use holdfast_proto::object::{Record, Settings, Tag};

use super::Run;
use super::error::{Error, Result};
use super::pages::listed_history;
use crate::error::require;
use crate::store::{Bucket, Entry, Scope, Versions};

const FILE: &str = "import";
const SOURCE: &str = "source";
/// The versions of a volume that are searched for imported ones, and those of them that are looked up at the source.
const SEARCHED_MAX: usize = 1000;
const LOOKUPS_MAX: usize = 16;
const MILLISECOND_NS: i64 = 1_000_000;

#[derive(Default)]
pub(super) struct Ledger {
    /// The source, and the digest of each imported setting.
    tags: Vec<Tag>,
}

fn digest(setting: &Settings) -> String {
    let record = Record { settings: Some(setting.clone()), ..Record::default() };
    hex::encode(&blake3::hash(&record.to_bytes()).as_bytes()[..16])
}

/// An import dates a version back to a listed time, which has at most milliseconds.
fn looks_imported(entry: &Entry) -> bool {
    entry.was_put() && entry.attr.mtime_ns < entry.attr.btime_ns && entry.attr.mtime_ns % MILLISECOND_NS == 0
}

/// The first versions that look imported. `None` if the bucket is empty.
async fn samples(bucket: &Bucket) -> Result<Option<Vec<Entry>>> {
    let (mut versions, mut found) = (Box::pin(Versions::new(bucket, Scope::default(), None)).await?, None);
    for _ in 0..SEARCHED_MAX {
        let Some((entry, _)) = Box::pin(versions.next()).await? else { break };
        found.get_or_insert_with(Vec::new).extend(Some(entry).filter(looks_imported));
    }
    Ok(found)
}

/// A source can have several addresses. Without `is_exact`, any version of a sample's key counts.
async fn is_any_at_source(run: &Run, samples: &[Entry], is_exact: bool) -> Result<bool> {
    for entry in samples.iter().take(LOOKUPS_MAX) {
        let listed = listed_history(run, &entry.key).await?.unwrap_or_default();
        if listed.iter().any(|it| !is_exact || (it.matches(entry) && it.time_ns == entry.attr.mtime_ns)) {
            return Ok(true);
        }
    }
    Ok(false)
}

impl Ledger {
    /// Refuses a volume with data from elsewhere, and otherwise records the source.
    pub(super) async fn open(run: &Run) -> Result<Self> {
        let Some(bucket) = &run.bucket else { return Ok(Self::default()) };
        let tags = bucket.find_task_file(FILE).await?.map(|it| it.record.tags).unwrap_or_default();
        let (mut ledger, source) = (Self { tags }, run.client.address_of(&run.source));
        if ledger.get(SOURCE) != Some(&source)
            && !run.options.only_verifies
            && let Some(samples) = Box::pin(samples(bucket)).await?
        {
            // Release 0.2.0 kept no ledger.
            let is_released = ledger.tags.is_empty() && !samples.is_empty();
            if !(run.options.merges || Box::pin(is_any_at_source(run, &samples, !is_released)).await?) {
                return Err(Error::Occupied(run.volume.clone()));
            }
            // It imported the policy before the objects, so a missing one may have been removed.
            ledger.tags.extend(is_released.then(|| Tag { key: "policy".into(), value: String::new() }));
        }
        ledger.set(run, SOURCE, source).await?;
        Ok(ledger)
    }

    fn get(&self, name: &str) -> Option<&String> {
        self.tags.iter().find(|it| it.key == name).map(|it| &it.value)
    }

    async fn set(&mut self, run: &Run, name: &str, value: String) -> Result<()> {
        let Some(bucket) = run.writable().filter(|_| self.get(name) != Some(&value)) else { return Ok(()) };
        self.tags.retain(|it| it.key != name);
        self.tags.push(Tag { key: name.to_owned(), value });
        if bucket.known_settings().directory.is_none() {
            Box::pin(bucket.change_settings(|_| ())).await?;
        }
        let mut file = Box::pin(bucket.task_file(FILE)).await?;
        file.record.tags.clone_from(&self.tags);
        require!(bucket.store_record(&file).await?, OperationAborted, "Another import of this bucket is running.");
        Ok(())
    }

    /// Whether the volume's setting is as the last import has left it, or was never set.
    pub(super) fn is_untouched(&self, name: &str, setting: &Settings) -> bool {
        self.get(name).map_or(*setting == Settings::default(), |it| *it == digest(setting))
    }

    pub(super) async fn note(&mut self, run: &Run, name: &str, setting: &Settings) -> Result<()> {
        let is_news = self.get(name).is_some() || *setting != Settings::default();
        if is_news { self.set(run, name, digest(setting)).await } else { Ok(()) }
    }
}
