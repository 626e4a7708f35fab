//! The part of a trash that a command works on: a volume's, or a user's own on a mount.

use std::path::{Path, PathBuf};

use anyhow::Result;
use holdfast_client::FileSystem;
use holdfast_client_fuse::questions::Channel;
use holdfast_proto::bucket::Role;
use holdfast_volume::trash::{Store, entries};
use serde_json::Value;

use crate::common::location::Location;
use crate::common::objects::{has_outliers, literal, shown};
use crate::common::output::{show_path, with_path};
use crate::common::own::OwnPlace;
use crate::common::place::{Place, Sessions};

/// A key such as `a//b` goes before the path, if the trash or the bucket has it.
pub(super) async fn locate(sessions: &Sessions, location: &Location) -> Result<Place> {
    if let Some(place) = literal(sessions, location).await?
        && (has_outliers(&place).await? || !entries(&place.fs, |it| it.is_within(&place.path)).await?.is_empty())
    {
        return Ok(place);
    }
    sessions.locate(location).await
}

pub(super) struct Scope<'a, S> {
    pub(super) store: &'a S,
    /// From the store's top.
    pub(super) path: &'a Path,
    volume: &'a str,
    own: Option<&'a OwnPlace>,
}

impl<'a> Scope<'a, FileSystem> {
    pub(super) fn of_volume(place: &'a Place) -> Self {
        Self { store: &place.fs, path: &place.path, volume: &place.volume, own: None }
    }
}

impl<'a> Scope<'a, Channel> {
    pub(super) fn of_user(place: &'a OwnPlace) -> Self {
        Self { store: &place.channel, path: &place.path, volume: &place.volume, own: Some(place) }
    }
}

impl<S: Store> Scope<'_, S> {
    /// A path as the next command would take it.
    pub(super) fn show(&self, path: &Path) -> String {
        let top = self.own.map_or(Path::new(self.volume), |it| &it.channel.top);
        let role = Role::of(path.as_os_str().as_encoded_bytes(), false);
        let name = shown(&role, path).map_or(path, |it| it.0);
        // A key is not normalized.
        let slash = if name.as_os_str().is_empty() || top == Path::new("/") { "" } else { "/" };
        format!("{}{slash}{}", show_path(top), show_path(name))
    }

    /// Adds a path from the volume's root to a JSON object.
    pub(super) fn with_path(&self, object: Value, path: &Path) -> Value {
        with_path(object, "path", &PathBuf::from_iter(self.own.iter().flat_map(|it| &it.above).chain(path)))
    }

    pub(super) fn is_own(&self) -> bool {
        self.own.is_some()
    }

    /// Says why no entry was found.
    pub(super) async fn nothing(&self) -> Result<String> {
        let whose = if self.is_own() { " of yours" } else { "" };
        Ok(match self.store.summary().await?.policy.unwrap_or_default().trash_s {
            0 => format!("the trash is off; turn it on with: holdfast volume set {} --trash 7d", self.volume),
            _ => format!("the trash has no matching entries{whose} for {}", self.show(self.path)),
        })
    }
}
