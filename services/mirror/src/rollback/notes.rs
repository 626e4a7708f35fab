//! Finds the effects of a rollback that go beyond the contents of files.

use crate::error::Result;
use crate::gateways::NBD_XATTRS;
use crate::names::permissions;
use crate::plan::{Pair, Plan};
use crate::records::each_record;
use bytes::Bytes;
use futures::FutureExt as _;
use holdfast_common::{AclKind, InodeId};
use holdfast_proto::meta::{Code, Kind};
use holdfast_proto::volume::AccountKind;
use holdfast_proto::volume::query::Subject;
use holdfast_volume::{each, unless};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};

/// Paths that a note names.
const EXAMPLES_MAX: usize = 5;

/// By the start of each note: the number of paths that it applies to, and the first of them.
#[derive(Default)]
struct Effects(Mutex<BTreeMap<&'static str, (usize, BTreeSet<Bytes>)>>);

impl Effects {
    fn add(&self, effect: &'static str, path: Bytes) {
        let mut all = self.0.lock();
        let (count, paths) = all.entry(effect).or_default();
        *count += 1;
        if paths.insert(path) && paths.len() > EXAMPLES_MAX {
            paths.pop_last();
        }
    }
}

pub(super) async fn of(plan: &Plan<'_>) -> Result<Vec<String>> {
    let effects = &Effects::default();
    each_record(&plan.updates, |_, pair| of_update(plan, pair, effects).boxed()).await?;
    let quotas = plan.diff.fs.query_all(Subject::Quotas(true), |page| page.quotas).await?;
    let limited: Vec<_> =
        quotas.iter().filter_map(|it| it.account).filter(|it| it.kind() == AccountKind::Directory).collect();
    let removed = each(limited, |account| plan.removed_path(InodeId(account.id)).boxed()).await?;
    removed.into_iter().flatten().for_each(|path| effects.add("a quota is removed with its directory", path));
    Ok(effects
        .0
        .lock()
        .iter()
        .map(|(effect, (count, paths))| format!("{effect}: {}", examples(*count, paths)))
        .collect())
}

async fn of_update(plan: &Plan<'_>, pair: Pair, effects: &Effects) -> Result<()> {
    let fs = plan.diff.fs;
    let (old, new) = (plan.base.stat(pair.old.node.inode).await?, plan.target.stat(pair.new.node.inode).await?);
    let mut changes_access = permissions(fs, &old).await? != permissions(fs, &new).await?;
    if old.is_directory() {
        let before = unless(Code::NoData, fs.get_xattr(old.id, AclKind::Default.xattr()).await)?;
        changes_access |= before != unless(Code::NoData, fs.get_xattr(new.id, AclKind::Default.xattr()).await)?;
    }
    let is_exported = old.attr.kind() == Kind::File
        && old.attr.data_version != new.attr.data_version
        && fs.list_xattr(old.id).await?.iter().any(|name| name.starts_with(NBD_XATTRS));
    let all = [
        ("the owner, mode or ACL changes", changes_access),
        ("the immutable or append-only flag changes", old.protection() != new.protection()),
        ("an exported NBD image changes under its clients", is_exported),
    ];
    all.into_iter().filter(|(_, applies)| *applies).for_each(|(effect, _)| effects.add(effect, pair.new.path.clone()));
    Ok(())
}

fn examples(count: usize, paths: &BTreeSet<Bytes>) -> String {
    let show = |path: &Bytes| format!("'./{}'", String::from_utf8_lossy(path).escape_debug());
    let first = Vec::from_iter(paths.iter().map(show)).join(", ");
    match count.saturating_sub(EXAMPLES_MAX) {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}
