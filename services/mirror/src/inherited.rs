//! The source's settings, as a replica's table keeps them until promotion.

use crate::error::Result;
use crate::job;
use bytes::Bytes;
use holdfast_client::FileSystem;
use holdfast_proto::meta::Code;
use holdfast_proto::volume::manage::Change;
use holdfast_proto::volume::query::Subject;
use holdfast_proto::volume::{Settings, SettingsPart};
use holdfast_volume::unless;
use prost::Message as _;

/// `None` if the table is too old to keep any.
async fn encoded(fs: &FileSystem) -> Result<Option<Vec<u8>>> {
    let parts = fs.query_all(Subject::SourceSettings(true), |page| page.source_settings).await;
    Ok(unless(Code::NotSupported, parts)?.map(|parts| parts.into_iter().flat_map(|it| it.data).collect()))
}

/// `None` if none have arrived, or they cannot be decoded.
pub(crate) async fn load(fs: &FileSystem) -> Result<Option<Settings>> {
    Ok(encoded(fs).await?.filter(|it| !it.is_empty()).and_then(|it| Settings::decode(&it[..]).ok()))
}

/// Returns the id that puts them into effect as `Replica.settings`, or `None` if that need not change.
pub(crate) async fn store(fs: &FileSystem, settings: &Settings) -> Result<Option<u64>> {
    let (id, wanted) = (job::random().max(1), settings.encode_to_vec());
    if encoded(fs).await?.is_none_or(|stored| stored == wanted) {
        return Ok(None);
    }
    for (index, data) in (0..).zip(wanted.chunks(SettingsPart::BYTES_MAX)) {
        fs.manage(Change::StoreSettings(SettingsPart { id, index, data: Bytes::copy_from_slice(data) })).await?;
    }
    Ok(Some(id))
}
