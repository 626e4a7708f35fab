//! The object that says whose store a prefix is.

use bytes::Bytes;
use holdfast_proto::stores::{is_store, store_id};
use object_store::PutMode;

use crate::bucket::Bucket;
use crate::cloud::CloudBucket;
use crate::error::{Error, Result};

const KEY: &str = "holdfast-store";
/// It begins the claim, and names the format of all objects.
const FORMAT: &str = "Holdfast store, format 1";
pub(crate) const PROBES: &str = "probe/";

/// The owner of a prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The cluster's ID.
    pub cluster: String,
    /// The store's.
    pub store: u64,
    /// Tells a cluster from its restored copies, which have the same IDs. It is 0 for one that was never restored or copied.
    pub owner: u64,
}

pub(crate) fn require(holds: bool, why: &str) -> Result<()> {
    if holds { Ok(()) } else { Err(Error::Unusable(why.to_owned())) }
}

impl Claim {
    fn text(&self) -> Bytes {
        let owner = if self.owner == 0 { String::new() } else { format!("owner {}\n", self.owner) };
        format!("{FORMAT}\ncluster {}\nstore {}\n{owner}", self.cluster, self.store).into()
    }

    /// `None` unless it has this release's format.
    #[must_use]
    pub fn parse(text: &[u8]) -> Option<Self> {
        let rest = str::from_utf8(text).ok()?.strip_prefix(FORMAT)?.strip_prefix("\ncluster ")?;
        let (cluster, store) = rest.strip_suffix('\n')?.split_once("\nstore ")?;
        let (store, owner) = store.split_once("\nowner ").unwrap_or((store, "0"));
        let (store, owner) = (store.parse().ok().filter(|id| is_store(*id))?, owner.parse().ok()?);
        Some(Self { cluster: cluster.to_owned(), store, owner })
    }

    /// `None` if the prefix has none.
    pub async fn read(bucket: &dyn Bucket) -> Result<Option<Self>> {
        match bucket.get(KEY, None).await {
            Err(error) if error.is_missing() => Ok(None),
            fetched => Self::parse(&fetched?.bytes)
                .map(Some)
                .ok_or_else(|| Error::Unusable(format!("its object '{KEY}' is damaged, or of a later release"))),
        }
    }

    /// Stores it.
    pub async fn write(&self, bucket: &dyn Bucket) -> Result<()> {
        bucket.put(KEY, self.text()).await
    }

    /// Stores it again if the prefix has none.
    pub async fn restore(&self, bucket: &dyn Bucket) -> Result<()> {
        if Self::read(bucket).await?.is_none() { self.write(bucket).await } else { Ok(()) }
    }

    /// Fails unless the bucket has a claim of this store. Without it, the absence of an object says nothing.
    /// Returns whether it has the same owner too.
    pub async fn verify(&self, bucket: &dyn Bucket) -> Result<bool> {
        let missing =
            || Error::Unusable(format!("its object '{KEY}' is missing; the bucket looks empty, or is another"));
        let found = Self::read(bucket).await?.ok_or_else(missing)?;
        require((&found.cluster, found.store) == (&self.cluster, self.store), "the prefix belongs to another store")?;
        Ok(found.owner == self.owner)
    }

    /// Claims an empty prefix for a cluster, or returns the claim that the cluster has there.
    pub async fn acquire(bucket: &CloudBucket, cluster: &str, owner: u64, random: u64) -> Result<Self> {
        if Self::read(bucket).await?.is_none() {
            let is_empty = bucket
                .list("", "", 1000)
                .await?
                .objects
                .iter()
                .all(|(key, _)| key.is_empty() || key.starts_with(PROBES));
            require(is_empty, "the prefix has other objects; choose an empty one")?;
            let text = Self { cluster: cluster.to_owned(), store: store_id(random), owner }.text();
            match bucket.put_with(KEY, text.clone(), PutMode::Create.into()).await {
                Err(error) if error.has_status(&[400, 501]) => bucket.put(KEY, text).await?,
                Err(error) if error.has_status(&[409, 412]) => {}
                outcome => _ = outcome?,
            }
        }
        let claim = Self::read(bucket).await?.ok_or(Error::Malformed("a new object cannot be read"))?;
        require(
            claim.cluster == cluster,
            &format!("the prefix belongs to cluster {}; choose another", claim.cluster.escape_debug()),
        )?;
        Ok(claim)
    }
}
