//! `holdfast snapshot diff`.

use anyhow::Result;
use holdfast_mirror::Change;
use holdfast_volume::as_path;
use serde_json::json;

use super::version::Version;
use crate::common::output::with_path;
use crate::common::place::Place;
use crate::stdio;

pub(super) async fn run(place: &Place, from: &str, to: Option<&str>, json: bool) -> Result<()> {
    let base = Version::named(place, from, "diff").await?;
    let target = match to {
        Some(name) => Version::named(place, name, "diff").await?,
        None => base.present(place).await?,
    };
    let (mut changes, mut separator) = (base.changes_until(&target, place).await?, "");
    let (start, between, end) = if json { ("[", ",", "]\n") } else { ("", "", "") };
    stdio::write(start)?;
    while let Some(page) = changes.next_page()? {
        let items = Vec::from_iter(page.iter().map(|it| show(place, it, json))).join(between);
        if !stdio::write(format!("{separator}{items}"))? {
            break;
        }
        separator = between;
        // The session and the signals are served in between.
        tokio::task::yield_now().await;
    }
    stdio::write(end).map(drop)
}

/// A line, or an element of the JSON array.
fn show(place: &Place, change: &Change, json: bool) -> String {
    let path = place.path.iter().chain(as_path(&change.path)).collect::<std::path::PathBuf>();
    let (is_directory, (mark, kind)) = (change.new.or(change.old).is_some_and(|it| it.is_directory), kind_of(change));
    if !json {
        return format!("{mark} {}{}\n", place.show(&path), if is_directory { "/" } else { "" });
    }
    let [old, new] = [change.old, change.new].map(|node| node.map(|node| node.inode.0));
    let value = json!({ "change": kind, "is_directory": is_directory, "old_inode": old, "new_inode": new });
    with_path(value, "path", &path).to_string()
}

fn kind_of(change: &Change) -> (char, &'static str) {
    match (change.old, change.new) {
        (None, _) => ('+', "added"),
        (_, None) => ('-', "removed"),
        _ if change.is_in_place() => ('M', "modified"),
        _ => ('R', "replaced"),
    }
}
