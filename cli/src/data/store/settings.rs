//! A store's settings, and their test before the cluster gets them.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use clap::Args;
use holdfast_admin::Admin;
use holdfast_objects::{Claim, S3Bucket, StoreUrl, examine};
use holdfast_proto::control::Cluster;
use holdfast_proto::definitions::Kind;
use holdfast_proto::security::Definition;
use holdfast_proto::store::{Key, Policy, Store};

use crate::common::output::{parse_duration, parse_quota};

const DEFAULT_POLICY: Policy =
    Policy { bytes_per_s: 0, gather_s: 3600, repack_after_s: 30 * 86_400, repack_waste_percent: 50 };
/// The owner in a claim that belongs to no cluster.
const NOBODY: u64 = u64::MAX;
const NO_KEY: &str =
    "no key; give --key-file, or set HOLDFAST_STORE_ACCESS_KEY_ID and HOLDFAST_STORE_SECRET_ACCESS_KEY";
/// Longest wait for the datanodes' first checks.
const CHECK_WAIT: Duration = Duration::from_secs(10);

#[derive(Args, Debug)]
pub(crate) struct Settings {
    /// File with the access key ID and the secret key, each on a line
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// Region of the bucket [default: us-east-1]
    #[arg(long, value_name = "NAME")]
    region: Option<String>,
    /// Most data to move per second in the background, such as 50M [default: none]
    #[arg(long, value_name = "SIZE", value_parser = parse_quota)]
    rate: Option<u64>,
    /// Time for which less than 16 MiB waits for more data [default: 1h]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    gather: Option<Duration>,
    /// Least age of an object that is repacked [default: 30d]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    repack_after: Option<Duration>,
    /// Least unused part of an object that is repacked [default: 50]
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u32).range(20..=100))]
    repack_waste: Option<u32>,
    /// Make this cluster the one that uploads and deletes, as after a restore; needs the key. It then deletes the objects that it does not use
    #[arg(long)]
    take_over: bool,
}

/// Windows PowerShell writes UTF-16.
fn decode(bytes: &[u8]) -> String {
    match bytes.strip_prefix(&[0xff, 0xfe]) {
        Some(rest) => {
            String::from_utf16_lossy(&Vec::from_iter(rest.as_chunks().0.iter().copied().map(u16::from_le_bytes)))
        }
        None => String::from_utf8_lossy(bytes).into_owned(),
    }
}

/// `None` unless it consists of two words that a request's header can carry, or is the CSV file of AWS's console.
fn parse_key(text: &str) -> Option<Key> {
    let text = text.trim_start_matches('\u{feff}');
    let words = match text.strip_prefix("Access key ID,Secret access key") {
        Some(row) => Vec::from_iter(row.trim().split(',')),
        None => Vec::from_iter(text.split_whitespace()),
    };
    let [id, secret] = words[..] else { return None };
    let is_plain = id.bytes().all(|it| it.is_ascii_graphic()) && text.len() <= 1024;
    is_plain.then(|| Key { id: id.to_owned(), secret: secret.to_owned() })
}

fn random() -> Result<u64> {
    Ok(u64::from_le_bytes(holdfast_common::random_bytes()?))
}

impl Settings {
    fn key(&self) -> Result<Option<Key>> {
        let variable = |name| std::env::var(format!("HOLDFAST_STORE_{name}")).ok().filter(|it| !it.is_empty());
        let text = match (&self.key_file, variable("ACCESS_KEY_ID"), variable("SECRET_ACCESS_KEY")) {
            (Some(path), ..) => decode(&std::fs::read(path).with_context(|| path.display().to_string())?),
            (None, None, None) => return Ok(None),
            (None, id, secret) => [id, secret].map(Option::unwrap_or_default).join("\n"),
        };
        parse_key(&text).map(Some).context("invalid key: expected an access key ID and a secret key, and nothing else")
    }

    fn policy(&self, former: Policy) -> Policy {
        Policy {
            bytes_per_s: self.rate.unwrap_or(former.bytes_per_s),
            gather_s: self.gather.map_or(former.gather_s, |it| it.as_secs()),
            repack_after_s: self.repack_after.map_or(former.repack_after_s, |it| it.as_secs()),
            repack_waste_percent: self.repack_waste.unwrap_or(former.repack_waste_percent),
        }
    }

    pub(super) async fn restore_claim(&self, admin: &Admin, store: &Store) -> Result<()> {
        let bucket = S3Bucket::new(&Store { key: Some(self.key()?.context(NO_KEY)?), ..store.clone() })?;
        let Cluster { cluster, store_owner, .. } = admin.cluster().await?;
        // A restored or copied cluster gets the prefix only by --take-over.
        let claim = Claim { cluster, store: store.id, owner: if store_owner.unwrap_or(0) == 0 { 0 } else { NOBODY } };
        claim.restore(&bucket).await.with_context(|| format!("cannot write the claim at {}", store.url))
    }

    /// Creates or changes a store. Whatever could cut the datanodes off from it is tested first.
    pub(super) async fn define(
        &self,
        admin: &Admin,
        name: &str,
        former: Option<Store>,
        url: Option<&StoreUrl>,
    ) -> Result<()> {
        let mut store = former.unwrap_or_else(|| Store { region: "us-east-1".to_owned(), ..Store::default() });
        (store.key, store.policy) = (self.key()?, Some(self.policy(store.policy.unwrap_or(DEFAULT_POLICY))));
        store.url = url.map_or(store.url, ToString::to_string);
        store.region = self.region.clone().unwrap_or(store.region);
        if store.key.is_some() {
            test(&mut store, &admin.cluster().await?, self.take_over).await?;
        } else if url.is_some() || self.region.is_some() || self.take_over {
            bail!(NO_KEY);
        }
        admin
            .define(Definition { path: Kind::Store.path(name), store: Some(Box::new(store)), ..Definition::default() })
            .await?;
        let status = |cluster: &Cluster| cluster.stores.iter().find(|it| it.name == name).cloned().unwrap_or_default();
        let status = status(&admin.await_cluster(CHECK_WAIT, |it| !status(it).servers.is_empty()).await?);
        ensure!(
            !status.servers.is_empty() || status.failing.is_empty(),
            "the store was saved, but no datanode reaches it: {}; correct that, and repeat the command. See 'holdfast store --help'",
            status.error
        );
        if status.is_read_only {
            eprintln!(
                "holdfast: warning: the store is read-only, because this cluster does not own its prefix; see --take-over"
            );
        }
        Ok(())
    }
}

/// Claims the prefix of a new store, and tries each operation.
async fn test(store: &mut Store, Cluster { cluster, store_owner, .. }: &Cluster, takes_over: bool) -> Result<()> {
    ensure!(store_owner.is_some() || !takes_over, "--take-over needs upgraded volume managers");
    let (bucket, url, owner) = (S3Bucket::new(store)?, store.url.clone(), store_owner.unwrap_or(0));
    let unusable = || format!("cannot use {url}");
    if store.id != 0 {
        Claim { cluster: cluster.clone(), store: store.id, owner }.verify(&bucket).await.with_context(unusable)?;
    }
    let found = examine(&bucket, random()?)
        .await
        .map_err(|(verb, error)| anyhow!("cannot {verb} objects at {url}: {error}"))?;
    let claim = Claim::acquire(&bucket, cluster, owner, random()?).await.with_context(unusable)?;
    store.id = claim.store;
    if takes_over {
        Claim { owner, ..claim }.write(&bucket).await.with_context(unusable)?;
    }
    store.reads_back = !found.checks_hashes;
    if found.is_versioned {
        eprintln!(
            "holdfast: warning: the bucket is versioned, so deleted data uses space until its old versions expire"
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_two_words_from_any_editor() {
        let key = Some(Key { id: "id".into(), secret: "s/+".into() });
        assert!(["id\ns/+", "\u{feff}id\r\ns/+\r\n\r\n", " id s/+"].into_iter().all(|text| parse_key(text) == key));
        assert_eq!(parse_key("\u{feff}Access key ID,Secret access key\r\nid,s/+\r\n"), key);
        let wide = Vec::from_iter("\u{feff}id\r\ns/+".encode_utf16().flat_map(u16::to_le_bytes));
        assert_eq!(parse_key(&decode(&wide)), key);
        assert!(["", "id", "[default]\nid\ns", "\u{e4}\ns"].into_iter().all(|text| parse_key(text).is_none()));
    }
}
