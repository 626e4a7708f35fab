//! The test of a store's server, before the cluster gets its settings.

use bytes::Bytes;
use holdfast_common::Random;
use holdfast_proto::store::{Provider, Store};
use object_store::{GetOptions, PutOptions};

use crate::bucket::{Bucket, Keeping};
use crate::claim::{PROBES, require};
use crate::cloud::CloudBucket;
use crate::error::Error;
use crate::transport::Spoil;
use crate::url::StoreUrl;

/// An error, with the operation that has failed.
type Outcome<T> = Result<T, (&'static str, Error)>;

/// The version of the first object, if the provider states one.
async fn write_and_read(bucket: &CloudBucket, keys: &[String; 4], body: &Bytes) -> Outcome<Option<String>> {
    let mut version = None;
    // Some servers list by time.
    for index in [2, 3, 1, 0] {
        let put = bucket.put_with(&keys[index], body.clone(), PutOptions::default()).await;
        version = put.map_err(|error| ("write", error))?;
    }
    let read = bucket.get(&keys[0], Some(4100..8200)).await;
    read.and_then(|it| require(it.bytes == body[4100..8200], "it returns other bytes than were written"))
        .map_err(|error| ("read a range of", error))?;
    Ok(version)
}

async fn list(bucket: &CloudBucket, prefix: &str, first: &str) -> Outcome<()> {
    for after in ["", first] {
        bucket.list(prefix, after, 1000).await.map_err(|error| ("list", error))?;
    }
    Ok(())
}

/// Objects have the same URLs whether the host or the path names the bucket. Only a listing shows which does.
async fn find_bucket(store: &mut Store, prefix: &str, first: &str) -> Outcome<()> {
    let mut list_as = async |is_virtual_hosted| {
        store.is_virtual_hosted = is_virtual_hosted;
        list(&CloudBucket::new(store).map_err(|error| ("list", error))?, prefix, first).await
    };
    match list_as(false).await {
        Err(failure) if !failure.1.is_transient() => list_as(true).await.map_err(|_| failure),
        outcome => outcome,
    }
}

/// Notes how requests must name the bucket. It only lists.
pub async fn locate(store: &mut Store) -> Result<(), Error> {
    if may_name_bucket(store) { find_bucket(store, PROBES, "").await.map_err(|(_, error)| error) } else { Ok(()) }
}

fn may_name_bucket(store: &Store) -> bool {
    store.provider() == Provider::S3 && store.url.parse().is_ok_and(|it: StoreUrl| it.has_domain())
}

/// Tries each operation with objects of its own, and notes the server's properties in the store. Returns how the bucket keeps deleted objects.
pub async fn examine(store: &mut Store, random: u64) -> Outcome<Option<Keeping>> {
    (store.is_virtual_hosted, store.is_versioned) = (false, false);
    let bucket = CloudBucket::new(store).map_err(|error| ("use", error))?;
    let (prefix, body) = (format!("{PROBES}{random:016x}-"), Bytes::from(Random::new(random).bytes(10_000)));
    let keys = ["a", "b", "c", "d"].map(|name| format!("{prefix}{name}"));
    let mut spoiled = PutOptions::default();
    spoiled.extensions.insert(Spoil);
    store.reads_back = match bucket.put_with(&keys[0], body.clone(), spoiled).await {
        Err(error @ (Error::Transport(_) | Error::Provider(_))) => return Err(("write", error)),
        outcome => !outcome.is_err_and(|error| error.has_status(&[400])),
    };
    let mut tested = write_and_read(&bucket, &keys, &body).await;
    if tested.is_ok() {
        let listed = match may_name_bucket(store) {
            true => find_bucket(store, &prefix, &keys[0]).await,
            false => list(&bucket, &prefix, &keys[0]).await,
        };
        tested = listed.and(tested);
    }
    let deleted = futures::future::try_join_all(keys.iter().map(|key| bucket.delete(key))).await;
    let version = tested.and_then(|version| deleted.map(|_| version).map_err(|error| ("delete", error)))?;
    if store.provider() == Provider::Google {
        store.is_versioned = bucket.get_with(&keys[0], GetOptions { version, ..GetOptions::default() }).await.is_ok();
    }
    Ok(bucket.keeping().or(store.is_versioned.then_some(Keeping::Versions)))
}
