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
}

/// `None` unless it consists of two words that a request's header can carry.
fn parse_key(text: &str) -> Option<Key> {
    let words = Vec::from_iter(text.trim_start_matches('\u{feff}').split_whitespace());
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
            (Some(path), ..) => std::fs::read_to_string(path).with_context(|| path.display().to_string())?,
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
            test(&mut store, admin.cluster().await?.cluster).await?;
        } else if url.is_some() || self.region.is_some() {
            bail!("no key; give --key-file, or set HOLDFAST_STORE_ACCESS_KEY_ID and HOLDFAST_STORE_SECRET_ACCESS_KEY");
        }
        admin
            .define(Definition { path: Kind::Store.path(name), store: Some(Box::new(store)), ..Definition::default() })
            .await?;
        let status = |cluster: &Cluster| cluster.stores.iter().find(|it| it.name == name).cloned().unwrap_or_default();
        let status = status(&admin.await_cluster(CHECK_WAIT, |it| !status(it).servers.is_empty()).await?);
        ensure!(
            !status.servers.is_empty() || status.failing.is_empty(),
            "the store was saved, but no datanode reaches it: {}; see 'holdfast store set --help'",
            status.error
        );
        Ok(())
    }
}

/// Claims the prefix of a new store, and tries each operation.
async fn test(store: &mut Store, cluster: String) -> Result<()> {
    let (bucket, url) = (S3Bucket::new(store)?, store.url.clone());
    let unusable = || format!("cannot use {url}");
    if store.id != 0 {
        Claim { cluster: cluster.clone(), store: store.id }.verify(&bucket).await.with_context(unusable)?;
    }
    let found = examine(&bucket, random()?)
        .await
        .map_err(|(verb, error)| anyhow!("cannot {verb} objects at {url}: {error}"))?;
    store.id = Claim::acquire(&bucket, &cluster, random()?).await.with_context(unusable)?.store;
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
        assert!(["", "id", "[default]\nid\ns", "\u{e4}\ns"].into_iter().all(|text| parse_key(text).is_none()));
    }
}
