//! `holdfast snapshot diff`.

use std::path::{Path, PathBuf};

use anyhow::Result;
use futures::{StreamExt as _, TryStreamExt as _};
use holdfast_mirror::bucket::{Stored, differences, outliers};
use holdfast_mirror::{Change, Node};
use holdfast_proto::bucket::Role;
use holdfast_proto::snapshots::live;
use holdfast_volume::as_path;
use holdfast_volume::feed::with_key;
use serde_json::json;

use crate::common::objects::shown;
use crate::common::output::{show_path, with_path};
use crate::common::place::{Place, Sessions};
use crate::common::version::Named;
use crate::stdio;

const PAGE_CHANGES: usize = 1000;

pub(super) async fn run(sessions: &Sessions, from: &Named, to: Option<&str>, json: bool) -> Result<()> {
    let place = &sessions.locate_for_job(&from.at).await?;
    let base = from.hold(sessions, place, "diff").await?;
    let target = match to {
        Some(name) => Named::of(&from.at, Some(name))?.hold(sessions, place, "diff").await?,
        None => base.present(place).await?,
    };
    let (mut changes, mut output) = (base.changes_until(&target, place).await?, Output { place, json, separator: "" });
    stdio::write(if json { "[" } else { "" })?;
    while let Some(page) = changes.next_page()?
        && output.write(&place.path, &page).await?
    {}
    if base.snapshot.directory == target.snapshot.directory {
        let [old, new] = [&base, &target].map(|it| outliers(&place.fs, it.snapshot.root(), it.path_bytes()));
        let top = place.path.ancestors().nth(base.path.iter().count()).unwrap_or(&place.path);
        let mut pages =
            differences(old, new).map_ok(change_of).try_chunks(PAGE_CHANGES).map(|it| it.map_err(|it| it.1));
        while let Some(page) = pages.try_next().await?
            && output.write(top, &page).await?
        {}
    }
    stdio::write(if json { "]\n" } else { "" }).map(drop)
}

fn change_of((old, new): (Option<Stored>, Option<Stored>)) -> Change {
    let path = old.iter().chain(&new).next().map(|it| it.path.clone()).unwrap_or_default();
    let node = |it: Stored| Node { inode: live(it.inode.id), is_directory: it.inode.is_directory() };
    Change { path, old: old.map(node), new: new.map(node) }
}

struct Output<'a> {
    place: &'a Place,
    json: bool,
    separator: &'static str,
}

impl Output<'_> {
    /// The paths start at `top`. False if nobody reads the output any more.
    async fn write(&mut self, top: &Path, page: &[Change]) -> Result<bool> {
        let between = if self.json { "," } else { "" };
        let items = Vec::from_iter(page.iter().filter_map(|it| self.show(top, it))).join(between);
        // The session and the signals are served in between.
        tokio::task::yield_now().await;
        stdio::write(format!("{}{items}", std::mem::replace(&mut self.separator, between)))
    }

    /// A line, or an element of the JSON array.
    fn show(&self, top: &Path, change: &Change) -> Option<String> {
        let path = top.iter().chain(as_path(&change.path)).collect::<PathBuf>();
        let (is_directory, (mark, kind)) =
            (change.new.or(change.old).is_some_and(|it| it.is_directory), kind_of(change));
        let role = Role::of(path.as_os_str().as_encoded_bytes(), is_directory);
        if !self.json {
            let (name, suffix) = shown(&role, &path)?;
            let slash = if is_directory && !name.as_os_str().is_empty() { "/" } else { "" };
            return Some(format!("{mark} {}/{}{slash}{suffix}\n", self.place.volume, show_path(name)));
        }
        let [old, new] = [change.old, change.new].map(|node| node.map(|node| node.inode.0));
        let value = json!({ "change": kind, "is_directory": is_directory, "old_inode": old, "new_inode": new });
        Some(with_key(with_path(value, "path", &path), &role).to_string())
    }
}

fn kind_of(change: &Change) -> (char, &'static str) {
    match (change.old, change.new) {
        (None, _) => ('+', "added"),
        (_, None) => ('-', "removed"),
        _ if change.is_in_place() => ('M', "modified"),
        _ => ('R', "replaced"),
    }
}
