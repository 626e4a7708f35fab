//! `holdfast du`, `holdfast find` and the dry runs for an admin. Each request walks the tree anew.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail};
use holdfast_admin::Table;
use holdfast_client::{FileSystem, NodeKind};
use holdfast_common::InodeId;
use holdfast_mirror::{nearest_snapshot, snapshots};
use holdfast_proto::search::grouping::By;
use holdfast_proto::search::{Facts, Grouping};
use holdfast_proto::volume::{Snapshot, Usage};
use holdfast_security::now_s;
use holdfast_volume::trees::purge::{Purge, Unobserved};
use holdfast_volume::trees::{
    Counter, Detail, Expression, Found, GroupCounter, SessionTree, Surroundings, Visitor, search,
};
use holdfast_volume::{close, find};
use serde_json::Value;

use crate::actions::open;
use crate::console::Console;
use crate::error::{Error, Result};
use crate::listing::{Listing, Query};

const TIMEOUT: Duration = Duration::from_secs(120);
const MATCHES_MAX: usize = 1000;

pub(crate) async fn page(console: &Console, name: &str, query: Query) -> Result<Value> {
    let _permit = console.table_queries.try_acquire().map_err(|_| Error::Busy)?;
    let table =
        Table::of(&console.admin, console.monitor.latest().volume(query.volume.as_deref().unwrap_or_default())?)?;
    let fs = open(&console.config, query.volume.as_deref().unwrap_or_default()).await?;
    let (is_find, runtime) = (name == "files", tokio::runtime::Handle::current());
    // A walk stays on one thread. It closes its session even if the browser has left.
    let walk = move || {
        runtime.block_on(async {
            let rows = tokio::time::timeout(TIMEOUT, Box::pin(answer(&fs, table, is_find, &query))).await;
            close(&fs).await;
            rows.map_err(|_| Error::Timeout(TIMEOUT))?
        })
    };
    tokio::task::spawn_blocking(walk).await.map_err(Error::invalid)?
}

async fn answer(fs: &FileSystem, table: Table, is_find: bool, query: &Query) -> Result<Value> {
    let path = format!("/{}", query.path.trim_matches('/'));
    let top = find(fs, InodeId::ROOT, Path::new(&path[1..])).await?.filter(|it| it.kind == NodeKind::Directory);
    let top = top.ok_or_else(|| Error::invalid(format!("the volume has no directory {path}")))?;
    let tree = SessionTree::of_directory(fs, top.inode).await.map_err(Error::invalid)?;
    let relative = Path::new(&path[1..]);
    let rows = match &*query.by {
        _ if is_find => return files(&tree, &path, query).await,
        "growth" => growth(fs, &tree, relative, query.snapshots.trim()).await?,
        "freed" => vec![freed(fs, table, relative, &query.snapshots).await?],
        "due" => due(fs, top.inode, &query.days).await?,
        by => groups(&tree, by).await?,
    };
    Listing::of(&rows)
        .searched("name", |it| &*it.name)
        .field("group", |it| it.group)
        .field("bytes", |it| it.bytes)
        .field("inodes", |it| it.inodes)
        .page(query)
}

#[derive(Default)]
struct Row {
    name: String,
    group: u32,
    bytes: i64,
    inodes: i64,
}

impl Row {
    fn of(name: String, group: u32, usage: Usage) -> Self {
        Self { name, group, bytes: usage.allocated_bytes.cast_signed(), inodes: usage.inodes_count.cast_signed() }
    }
}

/// The nearest snapshot of this name at or above a directory, and the directory's path in it.
async fn snapshot(fs: &FileSystem, all: &[Snapshot], path: &Path, name: &str) -> Result<(Snapshot, PathBuf)> {
    let found = nearest_snapshot(fs, all, path.as_os_str().as_encoded_bytes(), name).await?;
    found.ok_or_else(|| Error::invalid(format!("the directory is in no snapshot '{name}'")))
}

async fn growth(fs: &FileSystem, tree: &SessionTree, path: &Path, name: &str) -> Result<Vec<Row>> {
    let (snapshot, within) = snapshot(fs, &snapshots(fs).await?, path, name).await?;
    let past = match find(fs, snapshot.root(), &within).await? {
        Some(top) => Some(SessionTree::of_directory(fs, top.inode).await.map_err(Error::invalid)?),
        None => None,
    };
    let (mut rows, top) = (BTreeMap::<String, Row>::new(), Path::new("/").join(path));
    for (tree, sign) in [(tree, 1)].into_iter().chain(past.as_ref().map(|it| (it, -1))) {
        let mut line = |path: &Path, _, usage| {
            let counted = Row::of(path.to_string_lossy().into_owned(), 0, usage);
            let row = rows.entry(counted.name.clone()).or_default();
            *row =
                Row { bytes: row.bytes + sign * counted.bytes, inodes: row.inodes + sign * counted.inodes, ..counted };
        };
        let detail = Detail { shows_files: false, depth_max: 1, may_overlap: false, counts_stores: false };
        Counter::new(detail).count(tree, &top, &Unobserved, &mut line).await.map_err(Error::invalid)?;
    }
    Ok(rows.into_values().filter(|it| (it.bytes, it.inodes) != (0, 0)).collect())
}

async fn freed(fs: &FileSystem, mut table: Table, path: &Path, names: &str) -> Result<Row> {
    let (all, mut ids) = (snapshots(fs).await?, Vec::new());
    match snapshot(fs, &all, path, names.trim()).await {
        Ok((one, _)) => ids.push(one.id),
        Err(_) => {
            for name in names.split(',') {
                ids.push(snapshot(fs, &all, path, name.trim()).await?.0.id);
            }
        }
    }
    Ok(Row { name: names.to_owned(), bytes: table.freed_by_deleting(ids).await?.cast_signed(), ..Row::default() })
}

async fn due(fs: &FileSystem, directory: InodeId, days: &str) -> Result<Vec<Row>> {
    let days: u32 =
        if days.is_empty() { 0 } else { days.parse().map_err(|_| Error::invalid("expected whole days"))? };
    let rules = &fs.summary().await?.purge_rules;
    let rule = rules.iter().find(|it| it.directory == directory.0);
    let purge = Purge { fs, rule: *rule.ok_or_else(|| Error::invalid("the directory has no purge rule"))?, rules };
    let owners = purge.count_due(u64::from(days) * 86_400, &Unobserved).await.map_err(Error::invalid)?;
    Ok(owners.into_iter().map(|(uid, usage)| Row::of(uid.to_string(), uid, usage)).collect())
}

async fn groups(tree: &SessionTree, by: &str) -> Result<Vec<Row>> {
    let by = By::from_str_name(&by.to_uppercase()).ok_or_else(|| Error::invalid("expected owner, group or age"))?;
    let counter = GroupCounter::new(Grouping { by: by.into(), now_ns: Server.now_ns() }, false);
    counter.count(tree, b"/", &Unobserved).await.map_err(Error::invalid)?;
    let name = |group| if by == By::Age { Grouping::age_name(group) } else { group.to_string() };
    Ok(counter.totals().into_iter().map(|(group, usage)| Row::of(name(group), group, usage)).collect())
}

async fn files(tree: &SessionTree, path: &str, query: &Query) -> Result<Value> {
    let words = Vec::from_iter(query.tests.split_whitespace().map(|it| it.trim_matches(['\'', '"']).as_bytes()));
    let expression = Expression::parse(&words, &Server).map_err(|error| Error::invalid(format!("{error:#}")))?;
    let matches = Matches { expression: &expression, found: RefCell::default() };
    let outcome = search(tree, path.as_bytes(), &expression.query(true), &Unobserved, &matches).await;
    let outcome = outcome.map_err(|error| expression.explain(error));
    let found = matches.found.into_inner();
    let is_cut = found.len() >= MATCHES_MAX;
    outcome.or_else(|error| if is_cut { Ok(()) } else { Err(Error::invalid(error)) })?;
    let mut page = Listing::of(&found)
        .searched("path", |it| &*it.0)
        .searched("class", |it| &*it.1.class)
        .field("uid", |it| it.1.uid)
        .field("size_bytes", |it| it.1.size_bytes)
        .field("used_ms", |it| it.1.used_ns() / 1_000_000)
        .page(query)?;
    if is_cut {
        page["note"] = format!("These are the first {MATCHES_MAX} matches; 'holdfast find' lists all.").into();
    }
    Ok(page)
}

struct Matches<'a> {
    expression: &'a Expression,
    found: RefCell<Vec<(String, Facts)>>,
}

impl Visitor for Matches<'_> {
    fn visit(&self, found: Found<'_>) -> io::Result<bool> {
        let (mut all, mut is_match) = (self.found.borrow_mut(), false);
        let enters = self.expression.apply(found, &mut |_| is_match = true)?;
        if is_match && all.len() < MATCHES_MAX {
            let facts = found.entry.listed.facts.as_deref().cloned().unwrap_or_default();
            all.push((String::from_utf8_lossy(found.path).into_owned(), facts));
        }
        if all.len() < MATCHES_MAX { Ok(enters) } else { Err(io::ErrorKind::QuotaExceeded.into()) }
    }
}

/// The console's host has other users and files than the clients have.
struct Server;

impl Surroundings for Server {
    fn now_ns(&self) -> i64 {
        now_s().saturating_mul(1_000_000_000)
    }

    fn user(&self, text: &str) -> anyhow::Result<u32> {
        text.parse().ok().context("give a numeric ID")
    }

    fn group(&self, text: &str) -> anyhow::Result<u32> {
        self.user(text)
    }

    fn modified_ns(&self, _: &[u8]) -> anyhow::Result<i64> {
        bail!("use -mtime or -mmin in the console")
    }

    fn time_ns(&self, _: &str) -> anyhow::Result<i64> {
        self.modified_ns(b"")
    }
}
