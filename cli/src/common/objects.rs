//! S3 keys in arguments and in output.

use std::path::Path;

use anyhow::Result;
use futures::TryStreamExt as _;
use holdfast_admin::text::counted;
use holdfast_common::InodeId;
use holdfast_mirror::bucket::{count_overlong, outliers};
use holdfast_proto::bucket::Role;
use holdfast_volume::as_path;

use super::location::Location;
use super::place::{Place, Sessions};

/// The place that an argument names as a key, if that differs from its meaning as a path. It has no file.
pub(crate) async fn literal(sessions: &Sessions, location: &Location) -> Result<Option<Place>> {
    let Some((volume, key)) = location.split_key() else { return Ok(None) };
    Ok(Some(Place { path: key, found: None, ..sessions.locate(&volume).await? }))
}

/// As [`Sessions::locate`], but a key such as `a//b` goes first, if the bucket has it or keys below it.
pub(crate) async fn locate(sessions: &Sessions, location: &Location) -> Result<Place> {
    match literal(sessions, location).await? {
        Some(place) if has_outliers(&place).await? => Ok(place),
        _ => sessions.locate(location).await,
    }
}

/// Whether versions or escaped keys outside a place belong to it.
pub(crate) async fn has_outliers(place: &Place) -> Result<bool> {
    Ok(outliers(&place.fs, InodeId::ROOT, place.name()).try_next().await?.is_some())
}

/// The path or key under which a stored path is shown, and the words after it. `None` if it only contains such files.
pub(crate) fn shown<'a>(role: &'a Role, path: &'a Path) -> Option<(&'a Path, &'static str)> {
    match role {
        Role::Plain => Some((path, "")),
        Role::Escaped(key) => Some((Path::new(key), "")),
        Role::Version(key) => Some((as_path(key.as_bytes()), " (older version)")),
        Role::Container(_) => None,
    }
}

/// After a copy to a longer path.
pub(crate) async fn warn_of_overlong_keys(place: &Place) -> Result<()> {
    let count = count_overlong(&place.fs, place.name()).await?;
    if count > 0 {
        let keys = counted(count as u64, "key");
        eprintln!(
            "holdfast: warning: {place} has {keys} of over 1,024 bytes, which S3 does not serve, and whose older versions were left out; use a shorter path"
        );
    }
    Ok(())
}
