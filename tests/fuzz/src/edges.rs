//! A table at the limits of `docs/reference/limits.md`, and valid operations that push it further.
//!
//! Most faults need several limits at once: the longest key, for example, is a long name in a snapshot of a high inode.

use bytes::Bytes;
use holdfast_common::InodeId;
use holdfast_common::limits::FILE_BYTES_MAX;
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{
    Code, Commit, CreateNode, Extent, Fallocate, FileCommit, FreeDead, Inline, Kind, Link, Locking, OwnerIds,
    ReapOrphans, RemoveXattr, Rename, ReserveQuota, SetAcl, SetRecord, SetXattr, Step, Transact, Unlink, step,
};
use holdfast_proto::object::{Lock, LockMode, Record};
use holdfast_proto::volume::manage::Change;
use holdfast_proto::volume::{Account, AccountKind, Policy, Quota, Restore, Snapshot};
use holdfast_table::Table;

use crate::extremes::{NAMED_INODES, first_inode, long_name, long_value};
use crate::input::Input;
use crate::mutations::{command, name, offset, value};

const ROOT: u64 = InodeId::ROOT.0;
/// More than a reservation or an entry of the trash names.
const NESTED_QUOTAS: u64 = 66;

/// Sends the changes of session 1.
struct Builder {
    table: Table,
    sequence: u64,
}

impl Builder {
    fn send(&mut self, op: Op) -> u64 {
        self.sequence += 1;
        let mut command = command(op, 1, self.sequence);
        command.acknowledged_below = self.sequence;
        let response = self.table.apply(&command).expect("the table is consistent");
        assert_eq!(response.code(), Code::Ok, "{command:?}");
        response.attr.map_or(0, |attr| attr.inode)
    }

    fn create(&mut self, parent: u64, name: Bytes, kind: Kind) -> u64 {
        self.send(create(parent, name, kind, Bytes::new()))
    }

    fn limit(&mut self, kind: AccountKind, id: u64) {
        let account = Some(Account { kind: kind.into(), id });
        self.send(manage(Change::SetQuota(Quota { account, limit_bytes: u64::MAX, ..Quota::default() })));
    }
}

/// Gives a new table the trash, the feed, nested quotas, a snapshot and a retained file. Also returns its session's last sequence number.
pub(crate) fn table(new: Table) -> (Table, u64) {
    let mut builder = Builder { table: new, sequence: 1 };
    builder.table.skip_inodes(InodeId(first_inode() - NESTED_QUOTAS));
    builder.send(manage(Change::SetPolicy(Policy { trash_s: 100, has_feed: true, ..Policy::default() })));
    let mut chain = vec![ROOT];
    for depth in 0..NESTED_QUOTAS {
        let name = if depth < 16 { long_name(1) } else { "d".into() };
        let directory = builder.create(chain[chain.len() - 1], name, Kind::Directory);
        builder.limit(AccountKind::Directory, directory);
        chain.push(directory);
    }
    // The long names in these have paths of 511 bytes, of exactly 4,095, and of more.
    let parents = [ROOT, chain[14], chain[chain.len() - 1]].map(|it| builder.create(it, long_name(0), Kind::Directory));
    let [retained, ..] = [ROOT, parents[0]].map(|parent| builder.create(parent, long_name(2), Kind::File));
    for parent in parents {
        let inode = builder.create(parent, long_name(1), Kind::File);
        builder.send(Op::SetXattr(SetXattr { inode, name: long_name(4), ..SetXattr::default() }));
    }
    builder.send(retain(retained));
    builder.limit(AccountKind::User, u32::MAX.into());
    builder.send(manage(Change::TakeSnapshot(Snapshot {
        directory: ROOT,
        name: "first".into(),
        ..Snapshot::default()
    })));
    assert_eq!(builder.table.next_inode().0, first_inode() + u64::from(NAMED_INODES));
    (builder.table, builder.sequence)
}

fn manage(change: Change) -> Op {
    Op::Manage(change.into())
}

fn create(parent: u64, name: Bytes, kind: Kind, target: Bytes) -> Op {
    let owned = CreateNode { mode: 0o7777, uid: u32::MAX, gid: u32::MAX, rdev: u32::MAX, ..CreateNode::default() };
    Op::Create(CreateNode { parent, name, kind: kind.into(), target, ..owned })
}

fn retain(inode: u64) -> Op {
    let lock = Some(Lock { mode: LockMode::Compliance.into(), until_ms: i64::MAX, is_held: None });
    let record = Record { lock, ..Record::default() }.to_bytes();
    let steps = vec![Step { change: Some(step::Change::Record(SetRecord { inode, record })) }];
    let locking = Some(Box::new(Locking { inodes: vec![inode], ..Locking::default() }));
    Op::Transact(Transact { steps, locking, ..Transact::default() })
}

/// An operation that the table is likely to accept. It may be one that only a leader proposes.
pub(crate) fn operation(table: &Table, input: &mut Input<'_>) -> Op {
    let (inode, parent, name) = (input.inode(), directory(input), name(input));
    match input.byte() % 16 {
        0 | 1 => create(parent, name, input.pick(&[Kind::File, Kind::Directory, Kind::Symlink]), value(input)),
        2 => Op::Link(Link { inode, parent, name }),
        3 | 4 => Op::Unlink(Unlink { parent, name, directory: input.byte() < 64, remover: None }),
        5 => rename(parent, name, input),
        6 => Op::SetXattr(SetXattr { inode, name, value: value(input), ..SetXattr::default() }),
        7 if input.is_set() => Op::RemoveXattr(RemoveXattr { inode, name }),
        7 => Op::SetAcl(SetAcl { inode, is_default: input.is_set(), value: long_acl(input), ..SetAcl::default() }),
        8 => Op::ReserveQuota(ReserveQuota {
            bytes: input.number(),
            payer: table.payer_of(InodeId(inode)),
            slack_bytes: input.number(),
            ..ReserveQuota::default()
        }),
        9 => write(table, inode, input),
        10 => {
            let offset = offset(input).min(FILE_BYTES_MAX);
            Op::Fallocate(Fallocate { inode, offset, length_bytes: FILE_BYTES_MAX - offset, ..Fallocate::default() })
        }
        11 if input.is_set() => manage(Change::DeleteSnapshot(input.id() % 4)),
        11 => {
            let name = String::from_utf8_lossy(&name).into_owned();
            manage(Change::TakeSnapshot(Snapshot {
                directory: parent,
                origin: name.clone(),
                name,
                ..Snapshot::default()
            }))
        }
        12 => manage(Change::Restore(Restore { id: table.last_trashed(), parent, name, requester: None })),
        13 if input.byte() < 64 => retain(inode),
        _ => background_work(table, input),
    }
}

fn directory(input: &mut Input<'_>) -> u64 {
    let first = first_inode();
    input.pick(&[ROOT, first, first + 1, first + 2])
}

fn rename(parent: u64, name: Bytes, input: &mut Input<'_>) -> Op {
    let (new_parent, new_name, choice) = (directory(input), self::name(input), input.byte() % 4);
    let whiteout = (choice == 0).then(OwnerIds::default);
    Op::Rename(Rename { parent, name, new_parent, new_name, no_replace: false, exchange: choice == 1, whiteout })
}

/// An ACL of 512 or 513 entries.
fn long_acl(input: &mut Input<'_>) -> Bytes {
    let named = std::iter::repeat_n(2, 508 + usize::from(input.is_set()));
    let tags = [1].into_iter().chain(named).chain([4, 16, 32]);
    [2, 0, 0, 0].into_iter().chain(tags.flat_map(|tag| [tag, 0, 7, 0, 0xFF, 0xFF, 0xFF, 0xFF])).collect()
}

fn write(table: &Table, inode: u64, input: &mut Input<'_>) -> Op {
    let (data, file_offset) = (long_value(input.byte()), offset(input));
    let extent = Extent { file_offset, length_bytes: data.len() as u64, ..Extent::default() };
    let file = FileCommit {
        inode,
        size_at_least: file_offset.saturating_add(extent.length_bytes),
        extents: vec![extent],
        inline: Some(Inline::of(data)),
        payer: Some(table.payer_of(InodeId(inode))),
        quota_bytes: input.number(),
        appends: input.byte() < 64,
        is_written_through: true,
        ..FileCommit::default()
    };
    Op::Commit(Commit { chunks: Vec::new(), files: vec![file], closed: Vec::new() })
}

fn background_work(table: &Table, input: &mut Input<'_>) -> Op {
    let numbers = |inodes: Vec<InodeId>| inodes.into_iter().map(|inode| inode.0).collect();
    match table.due_maintenance(i64::MAX.into()).last().filter(|_| input.is_set()) {
        Some(change) => Op::Maintain(change.into()),
        None if table.extents().inodes_with_dead(1).is_empty() => {
            Op::ReapOrphans(ReapOrphans { inodes: numbers(table.orphans(InodeId(0), 4)), max_extents: u32::MAX })
        }
        None => Op::FreeDead(FreeDead { inodes: numbers(table.extents().inodes_with_dead(4)), max_extents: u32::MAX }),
    }
}
