//! Scheduled backups as the input of a command: their store, their list, and the choice of one.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use holdfast_backup::scheduled::{Entry, Health, Keys, Repository};
use holdfast_objects::{Claim, CloudBucket};
use holdfast_proto::backup::Manifest;
use holdfast_proto::control::Volume;
use serde_json::json;

use crate::common::admin::{AdminArgs, cell, print_all};
use crate::common::output::{listing_or, row, show_size, show_time_ns};
use crate::data::store::connection::{Connection, read};

#[derive(clap::Args, Debug)]
#[command(next_help_heading = "Scheduled backups")]
pub(crate) struct StoredArgs {
    /// Read scheduled backups from this store, or from the store at this URL; a URL needs its key
    #[arg(long, value_name = "STORE|URL", conflicts_with = "archives")]
    pub(super) from: Option<String>,
    /// The name or ID of the volume that was backed up, and a backup's number [default: the latest restorable one]
    #[arg(long, value_name = "VOLUME[@NUMBER]", conflicts_with = "archives")]
    pub(super) backup: Option<String>,
    /// File with the secret keys of encrypted backups
    #[arg(long, value_name = "FILE", conflicts_with = "archives")]
    backup_key: Option<PathBuf>,
    #[command(flatten)]
    connection: Connection,
}

/// One backup, and those that it follows.
pub(super) struct Stored {
    repository: Repository,
    chain: Vec<Manifest>,
    keys: Keys,
}

impl Stored {
    pub(super) fn open(&self) -> Result<Box<dyn std::io::Read + Send>> {
        Ok(self.repository.open(&self.chain, &self.keys)?)
    }
}

pub(super) fn read_keys(path: &Path) -> Result<Keys> {
    Keys::parse(&read(path)?).with_context(|| format!("invalid key in {}", path.display()))
}

/// A volume may have been renamed, and its name given to another.
fn volume_named(entries: &[Entry], name: &str) -> Result<u64> {
    let of = |is_meant: &dyn Fn(&Entry) -> bool| {
        BTreeSet::from_iter(entries.iter().filter(|it| is_meant(it)).map(|it| it.volume))
    };
    let by_name = Some(of(&|it| it.volume_name == name)).filter(|it| !it.is_empty());
    match Vec::from_iter(by_name.unwrap_or_else(|| of(&|it| it.volume.to_string() == name)))[..] {
        [only] => Ok(only),
        [] => bail!("the store has no backup of '{name}'; see --backup, and 'holdfast backup list --from STORE'"),
        ref several => bail!("the volumes with the IDs {several:?} were all named '{name}'; give one ID to --backup"),
    }
}

fn state_name(health: Health) -> &'static str {
    match health {
        Health::Restorable => "restorable",
        Health::Damaged => "damaged",
        Health::Broken => "base damaged or missing",
        Health::Expired => "being deleted",
    }
}

impl StoredArgs {
    async fn repository(&self, from: &str, admin: &AdminArgs) -> Result<Repository> {
        let store = match from.contains("://") {
            true => self.connection.store_at(&from.parse().map_err(|why| anyhow!("invalid URL: {why}"))?).await?,
            false => admin.connect().await?.opened_store(from).await?,
        };
        let bucket = Arc::new(CloudBucket::new(&store)?);
        let repository = Repository::new(bucket.clone());
        // Backups can be read without the claim.
        let is_store = !repository.entries().await?.is_empty() || Claim::read(&*bucket).await?.is_some();
        ensure!(is_store, "there is no store at {from}; check the bucket and the prefix");
        Ok(repository)
    }

    /// The backups are by default those of `target`: in the store of its schedule by its ID, and else by its name.
    pub(super) async fn find(&self, admin: &AdminArgs, target: Option<&Volume>) -> Result<Stored> {
        let scheduled = target.and_then(|it| Some(&it.backups.as_ref()?.schedule.as_ref()?.store));
        let from = self.from.as_ref().or(scheduled).context("name the archives, or give --from")?;
        let keys = self.backup_key.as_deref().map(read_keys).transpose()?.unwrap_or_default();
        let (repository, wanted) = (self.repository(from, admin).await?, self.backup.as_deref().unwrap_or_default());
        let (name, number) = wanted.split_once('@').map_or((wanted, None), |(name, number)| (name, Some(number)));
        let volume = match (name, target) {
            ("", Some(target)) if self.from.is_none() => target.volume,
            ("", Some(target)) => volume_named(&repository.entries().await?, &target.name)?,
            ("", None) => bail!("give --backup VOLUME; see 'holdfast backup list --from {from}'"),
            _ => volume_named(&repository.entries().await?, name)?,
        };
        let (chains, see) = (repository.chains_of(volume).await?, format!("see 'holdfast backup list --from {from}'"));
        let (all, latest) = (chains.all(), chains.restorable().next());
        let chosen = match number {
            Some(text) => all
                .iter()
                .map(|(it, _)| *it)
                .find(|it| text.parse() == Ok(it.number))
                .with_context(|| format!("there is no backup {text:?}; {see}"))?,
            None => latest.with_context(|| format!("the volume has no restorable backup; {see}"))?,
        };
        if number.is_none() && all.last().is_some_and(|(last, _)| last.number != chosen.number) {
            eprintln!(
                "holdfast: warning: using backup {}, because the later ones cannot be restored; {see}",
                chosen.number
            );
        }
        Ok(Stored { chain: chains.chain(chosen.number)?, repository, keys })
    }

    /// Prints the backups of all volumes.
    pub(super) async fn list(&self, from: &str, admin: &AdminArgs) -> Result<()> {
        let (repository, mut all) = (self.repository(from, admin).await?, Vec::new());
        for volume in BTreeSet::from_iter(repository.entries().await?.iter().map(|it| it.volume)) {
            all.extend(repository.chains_of(volume).await?.all().into_iter().map(|(it, health)| (it.clone(), health)));
        }
        let checked_ns = |it: &Manifest| (it.checked_s != 0).then(|| it.checked_s.saturating_mul(1_000_000_000));
        let row = |(it, health): &(Manifest, Health)| {
            let kind = if it.base == 0 { "full" } else { "incremental" }.to_owned()
                + if it.key == 0 { "" } else { ", encrypted" };
            let (backup, checked) =
                (format!("{}@{}", it.volume_name, it.number), cell(checked_ns(it).map(show_time_ns)));
            row![
                backup,
                it.volume,
                show_time_ns(it.created_ns),
                kind,
                show_size(it.stored_bytes),
                checked,
                state_name(*health)
            ]
        };
        let value = |(it, health): &(Manifest, Health)| {
            json!({
                "volume": it.volume_name,
                "volume_id": it.volume,
                "number": it.number,
                "base": Some(it.base).filter(|it| *it != 0),
                "created_ns": it.created_ns,
                "encrypted": it.key != 0,
                "files": it.files_count,
                "data_bytes": it.data_bytes,
                "stored_bytes": it.stored_bytes,
                "checked_ns": checked_ns(it),
                "state": format!("{health:?}").to_lowercase(),
            })
        };
        let head = ["BACKUP", "VOLUME ID", "CREATED", "KIND", "STORED", "READ BACK", "STATE"];
        print_all(admin.json, &all, value, listing_or(head, all.iter().map(row), "the store has no backups"))
    }
}
