//! Concurrent work on the records of a map that spills to disk.

use crate::error::Result;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use holdfast_spill::{Map, Packed};
use holdfast_volume::each;

/// Works on one page of records at a time. The first failure cancels the rest.
pub(crate) fn each_record<'f, K: Packed, V: Packed>(
    map: &Map<K, V>,
    run: impl Fn(K, V) -> BoxFuture<'f, Result<()>> + Send + Sync + 'f,
) -> BoxFuture<'f, Result<()>> {
    let mut reader = map.reader();
    async move {
        while let Some(page) = reader.next().await? {
            each(page, |(key, value)| run(key, value)).await?;
        }
        Ok(())
    }
    .boxed()
}
