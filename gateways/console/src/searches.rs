//! `holdfast du --by` and `holdfast find` for an admin. Each request walks the tree anew.

use std::cell::RefCell;
use std::io;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, bail};
use holdfast_client::{FileSystem, NodeKind};
use holdfast_common::InodeId;
use holdfast_proto::search::grouping::By;
use holdfast_proto::search::{Facts, Grouping};
use holdfast_security::now_s;
use holdfast_volume::trees::purge::Unobserved;
use holdfast_volume::trees::{Expression, Found, GroupCounter, SessionTree, Surroundings, Visitor, search};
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
    let fs = open(&console.config, query.volume.as_deref().unwrap_or_default()).await?;
    let (is_find, runtime) = (name == "files", tokio::runtime::Handle::current());
    // A walk stays on one thread. It closes its session even if the browser has left.
    let walk = move || {
        runtime.block_on(async {
            let rows = tokio::time::timeout(TIMEOUT, Box::pin(answer(&fs, is_find, &query))).await;
            close(&fs).await;
            rows.map_err(|_| Error::Timeout(TIMEOUT))?
        })
    };
    tokio::task::spawn_blocking(walk).await.map_err(Error::invalid)?
}

async fn answer(fs: &FileSystem, is_find: bool, query: &Query) -> Result<Value> {
    let path = format!("/{}", query.path.trim_matches('/'));
    let top = find(fs, InodeId::ROOT, Path::new(&path[1..])).await?.filter(|it| it.kind == NodeKind::Directory);
    let top = top.ok_or_else(|| Error::invalid(format!("the volume has no directory {path}")))?;
    let tree = SessionTree::of_directory(fs, top.inode).await.map_err(Error::invalid)?;
    if is_find { files(&tree, &path, query).await } else { usage(&tree, query).await }
}

async fn usage(tree: &SessionTree, query: &Query) -> Result<Value> {
    let by =
        By::from_str_name(&query.by.to_uppercase()).ok_or_else(|| Error::invalid("expected owner, group or age"))?;
    let counter = GroupCounter::new(Grouping { by: by.into(), now_ns: Server.now_ns() }, false);
    counter.count(tree, b"/", &Unobserved).await.map_err(Error::invalid)?;
    Listing::of(counter.totals())
        .searched("name", |(group, _)| if by == By::Age { Grouping::age_name(group) } else { group.to_string() })
        .field("group", |(group, _)| group)
        .field("bytes", |(_, it)| it.allocated_bytes)
        .field("inodes", |(_, it)| it.inodes_count)
        .page(query)
}

async fn files(tree: &SessionTree, path: &str, query: &Query) -> Result<Value> {
    let words = Vec::from_iter(query.tests.split_whitespace().map(|it| it.trim_matches(['\'', '"']).as_bytes()));
    let expression = Expression::parse(&words, &Server).map_err(|error| Error::invalid(format!("{error:#}")))?;
    let matches = Matches { expression: &expression, found: RefCell::default() };
    let outcome = search(tree, path.as_bytes(), &expression.query(true), &Unobserved, &matches).await;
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
