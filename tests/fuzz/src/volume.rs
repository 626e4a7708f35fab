//! Changes of and queries about modes, quotas, the trash and snapshots, made of a fuzzer's bytes.

use bytes::Bytes;
use holdfast_common::{FileOffset, InodeId};
use holdfast_proto::dedupe::change::Step;
use holdfast_proto::dedupe::{self, Progress, Redirect, Remap};
use holdfast_proto::meta::{Attr, Move};
use holdfast_proto::search::{Grouping, Search};
use holdfast_proto::snapshots::{live, tagged};
use holdfast_proto::volume::manage::Change;
use holdfast_proto::volume::query::Subject;
use holdfast_proto::volume::{
    Account, ChargePurged, Diff, Manage, Policy, Purge, PurgeRule, Query, Quota, RatePolicy, Removal, RemovedName,
    Replica, Report, Requester, Restore, Schedule, Snapshot, TreePosition,
};
use holdfast_table::Table;
use std::ops::Range;

use crate::input::Input;
use crate::mutations::{name, offset, step, tag, value};

/// No input makes a list of more pages.
const PAGES_MAX: usize = 1000;

pub(crate) fn manage(input: &mut Input<'_>) -> Manage {
    let change = match input.byte() % 13 {
        0 => Change::RaiseBarrier(true),
        1 => Change::PassBarrier(input.number()),
        2 => Change::SetPolicy(Policy {
            version: input.number(),
            mode: i32::from(input.byte() % 5),
            trash_s: input.number(),
            has_feed: input.is_set(),
            raises_events: Some(true),
            replica: input
                .maybe()
                .map(|receiver| Box::new(Replica { receiver, shown: input.number(), ..Replica::default() })),
            rates: input
                .maybe()
                .map(|rate| Box::new(RatePolicy { total: Some([rate; 3].into()), ..RatePolicy::default() })),
            ..Policy::default()
        }),
        3 => Change::SetQuota(Quota {
            account: input.is_set().then(|| account(input)),
            limit_bytes: offset(input),
            limit_inodes: input.number(),
            used_bytes: input.number(),
            ..Quota::default()
        }),
        4 => Change::RemoveQuota(account(input)),
        5 => Change::TakeSnapshot(Snapshot { directory: input.inode(), name: text(input), ..Snapshot::default() }),
        6 => Change::DeleteSnapshot(input.number()),
        7 => Change::SetSchedule(Schedule {
            directory: input.inode(),
            name: text(input),
            period_s: input.number(),
            keep_count: input.number32(),
        }),
        8 => Change::Restore(Restore {
            id: input.number(),
            parent: input.inode(),
            name: name(input),
            requester: requester(input),
        }),
        9 => Change::Purge(Purge { ids: input.list(3, Input::number) }),
        10 => Change::CountQuota(true),
        11 => Change::MergeHistory(true),
        _ if input.is_set() => dedupe(input).into(),
        _ if input.is_set() => Change::ChargePurged(ChargePurged { inodes: input.list(3, Input::inode) }),
        _ if input.is_set() => hold(input),
        _ if input.is_set() => Change::StoreSettings(holdfast_proto::volume::SettingsPart {
            id: input.number(),
            index: input.number32(),
            data: value(input),
        }),
        _ if input.is_set() => Change::RemoveNames(Removal {
            names: input.list(3, |input| RemovedName {
                parent: input.inode(),
                name: name(input),
                inode: input.inode(),
                is_directory: input.is_set(),
            }),
            requester: requester(input),
            is_purge: input.is_set(),
            ..Removal::default()
        }),
        _ if input.is_set() => Change::CopyNames(holdfast_proto::volume::NameCopies {
            from: holdfast_proto::snapshots::tagged(input.number(), input.inode().into()).0,
            to: input.inode(),
            names: input.list(3, name),
            copies_records: input.is_set(),
        }),
        _ if input.is_set() => Change::WriteOff(holdfast_proto::volume::WriteOff { chunks: vec![input.number()] }),
        _ if input.is_set() => Change::SetPurgeRule(PurgeRule { directory: input.inode(), unused_s: input.number() }),
        _ => return Manage::default(),
    };
    change.into()
}

fn hold(input: &mut Input<'_>) -> Change {
    let hold = holdfast_proto::volume::SnapshotHold {
        snapshot: input.number(),
        name: if input.is_set() { holdfast_proto::snapshots::ROLLBACK_HOLD.into() } else { text(input) },
        session: input.number(),
        is_lasting: input.is_set(),
        directory: input.inode(),
        is_disturbed: false,
    };
    match (input.is_set(), input.is_set()) {
        (true, false) => Change::HoldSnapshot(hold),
        (false, false) => Change::ReleaseSnapshot(hold),
        (true, true) => Change::HoldMounted(holdfast_proto::snapshots::tagged(hold.snapshot, hold.directory.into()).0),
        (false, true) => Change::RetireSnapshot(hold.snapshot),
    }
}

fn dedupe(input: &mut Input<'_>) -> Step {
    match input.byte() % 8 {
        0 => Step::Schedule(dedupe::Schedule { interval_s: input.number(), bytes_per_s: input.number() }),
        1 => Step::Begin(input.is_set()),
        2 => Step::Report(Progress { phase: i32::from(input.byte() % 6), error: text(input), ..Progress::default() }),
        _ => Step::Remap(Remap { redirects: input.list(4, redirect) }),
    }
}

fn redirect(input: &mut Input<'_>) -> Redirect {
    let Move { inode, file_offset, length_bytes, from_chunk, from_offset, chunk_offset: to_offset } = step(input);
    let inode = tagged(tag(input), InodeId(inode)).0;
    Redirect {
        inode,
        file_offset,
        length_bytes,
        from_chunk,
        from_offset,
        to_chunk: input.number(),
        to_offset,
        to_inode: inode ^ 1,
    }
}

fn requester(input: &mut Input<'_>) -> Option<Requester> {
    let top = input.maybe()?;
    Some(Requester {
        top,
        uid: input.number32(),
        gids: input.list(2, Input::number32),
        has_unknown_groups: input.is_set(),
    })
}

fn account(input: &mut Input<'_>) -> Account {
    Account { kind: i32::from(input.byte() % 4), id: input.number() }
}

fn text(input: &mut Input<'_>) -> String {
    String::from_utf8_lossy(&name(input)).into_owned()
}

/// Asks for a list from any cursor. It must come to an end.
pub(crate) fn query(table: &Table, input: &mut Input<'_>) {
    let subject = match input.byte() % 12 {
        0 => Some(Subject::Summary(true)),
        1 => Some(Subject::Quotas(true)),
        2 => Some(Subject::Snapshots(true)),
        3 => Some(Subject::Schedules(true)),
        4 => Some(Subject::Trash(true)),
        5 => Some(Subject::Paths(tagged(tag(input), InodeId(input.inode())).0)),
        6 => Some(Subject::Diff(Diff { from: input.number(), to: input.number(), inode: input.inode() })),
        8 => Some(Subject::OwnSummary(true)),
        9 => Some(Subject::OwnTrash(true)),
        10 => Some(Subject::Inspect(input.inode())),
        11 => Some(Subject::OwnQuotas(input.inode())),
        _ if input.is_set() => Some(Subject::Extents(true)),
        _ if input.is_set() => Some(Subject::Lenders(Diff { from: input.number(), to: input.number(), inode: 0 })),
        _ if input.is_set() => Some(if input.is_set() { Subject::TreeNames(true) } else { Subject::TreeUsage(true) }),
        _ if input.is_set() => Some(Subject::SourceSettings(true)),
        _ if input.is_set() => Some(if input.is_set() { Subject::TreeSearch(true) } else { Subject::TreeGroups(true) }),
        _ => input.is_set().then(|| Subject::OwnSnapshots(input.inode())),
    };
    let first = Bytes::from(input.list(48, Input::byte));
    let requester = subject.filter(|it| it.is_personal()).and_then(|_| requester(input));
    let positions = match subject.is_some_and(Subject::is_tree) {
        true => input.list(3, |input| {
            let (directory, cursor) = (tagged(tag(input), InodeId(input.inode())).0, name(input));
            let name = if cursor.len().is_multiple_of(3) { cursor.clone() } else { Bytes::new() };
            TreePosition { directory, cursor, name }
        }),
        false => Vec::new(),
    };
    let next = |cursor: &Bytes| {
        table
            .query(&Query {
                cursor: cursor.clone(),
                subject,
                requester: requester.clone(),
                positions: positions.clone(),
                first_new_inode: 0,
                counts_stores: true,
                search: Some(Search { terms: Vec::new(), needs_facts: true }.into()),
                grouping: Some(Grouping::default()),
            })
            .ok()?
            .next
    };
    assert!(std::iter::successors(Some(first), next).nth(PAGES_MAX).is_none(), "{subject:?} never ends");
}

/// Unless it was deleted, a snapshot shows what the live tree of `then` does.
pub(crate) fn check_snapshot(table: &Table, id: u64, then: &Table) {
    let query = Query { subject: Some(Subject::Snapshots(true)), ..Query::default() };
    let Report { snapshots, .. } = table.query(&query).expect("snapshots are listed");
    let mut waiting: Vec<_> = snapshots.iter().filter(|it| it.id == id && !it.is_deleted).map(Snapshot::root).collect();
    while let Some(inode) = waiting.pop() {
        let shown = describe(table, inode);
        assert_eq!(shown, describe(then, live(inode)), "snapshot {id} has changed");
        waiting.extend(shown.names.iter().map(|(_, child)| tagged(id, *child)));
    }
}

#[derive(Debug, PartialEq)]
struct Description {
    attr: Option<Attr>,
    names: Vec<(Bytes, InodeId)>,
    xattrs: Vec<(Option<Bytes>, Bytes)>,
    /// Without their chunks, which repacking changes.
    data: Vec<Range<u64>>,
}

fn describe(table: &Table, inode: InodeId) -> Description {
    let entries = table.read_directory(inode, 0, usize::MAX, false).into_iter().flat_map(|page| page.entries);
    let xattrs = table.list_xattr(inode).into_iter().flatten();
    let (mut data, mut from): (Vec<Range<u64>>, _) = (Vec::new(), 0);
    while let Some((_, map)) = table.read_map(inode, FileOffset(from), u64::MAX, 0).ok().filter(|_| from < u64::MAX) {
        from += map.covered_bytes;
        for extent in map.extents {
            let start =
                data.pop_if(|last| last.end == extent.file_offset).map_or(extent.file_offset, |last| last.start);
            data.push(start..extent.file_offset + extent.length_bytes);
        }
    }
    Description {
        attr: table.get_attr(inode).ok().map(|attr| Attr { inode: 0, atime_ns: 0, flags: 0, ..attr }),
        names: entries.map(|entry| (entry.name, live(InodeId(entry.inode)))).collect(),
        xattrs: xattrs.map(|name| (table.get_xattr(inode, &name).ok(), name)).collect(),
        data,
    }
}
