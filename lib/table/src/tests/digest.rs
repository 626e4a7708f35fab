//! The digest over contents: whatever one field of one record is changed to, the digest changes; changed back, it is the
//! former one.

use super::persistence::{full_table, image};
use super::{Fixture, ROOT, create};
use crate::records::{Body, NameProbe, Slot};
use crate::{HEALING_LEVEL, Member, Table};
use bytes::Bytes;
use holdfast_common::{DiskId, GroupId, InodeId, NodeId};
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{AssignSlot, GroupState, Kind, Unlink, VacateSlot};
use proptest::prelude::*;

/// Changes one field of one record, chosen by the first number, by the second, which is not 0.
type Change = fn(&mut Table, usize, u64);

/// The key of a record, in either kind of tree.
macro_rules! nth_key {
    ($tree:expr, $n:expr) => {{
        let index = $n % $tree.len();
        $tree.iter().nth(index).unwrap().0.to_owned()
    }};
}

/// Puts a record under another key.
macro_rules! rekey {
    ($tree:expr, $n:expr, |$key:pat_param| $other:expr) => {{
        let key = nth_key!($tree, $n);
        let value = $tree.remove(&key).unwrap();
        let $key = key;
        $tree.insert($other, value);
    }};
}

fn longer(bytes: &[u8], by: u64) -> Bytes {
    [bytes, &by.to_le_bytes()].concat().into()
}

fn narrow(by: u64) -> u32 {
    u32::try_from(by >> 32 ^ by & 0xffff_ffff).unwrap().max(1)
}

fn tiny(by: u64) -> u8 {
    by.to_le_bytes().into_iter().fold(0, |all, byte| all ^ byte).max(1)
}

fn signed(by: u64) -> i64 {
    by.cast_signed()
}

/// One change in place of one field of a record of a tree.
macro_rules! fields {
    (indexed |$table:ident| $index:expr; $($record:ident, $by:ident => $change:expr;)*) => {
        [$({
            let change: Change = |$table, n, $by| {
                let key = nth_key!($index, n);
                $index.update(key, |$record| $change).unwrap();
            };
            change
        }),*]
    };
    (|$table:ident| $tree:expr; $($record:ident, $by:ident => $change:expr;)*) => {
        [$({
            let change: Change = |$table, n, $by| {
                let key = nth_key!($tree, n);
                let mut $record = $tree.get_mut(&key).unwrap();
                $change;
            };
            change
        }),*]
    };
}

fn changes() -> Vec<Change> {
    let mut all: Vec<Change> = Vec::new();
    all.extend(fields! { |table| table.namespace.raw().inodes;
        inode, by => inode.kind = if by % 2 == 0 && inode.kind != Kind::Fifo { Kind::Fifo } else { Kind::Socket };
        inode, by => inode.mode ^= narrow(by);
        inode, by => inode.nlink ^= narrow(by);
        inode, by => inode.uid ^= narrow(by);
        inode, by => inode.gid ^= narrow(by);
        inode, by => inode.rdev ^= narrow(by);
        inode, by => inode.size_bytes ^= by;
        inode, by => inode.mapped_pages ^= by;
        inode, by => inode.atime_ns ^= signed(by);
        inode, by => inode.mtime_ns ^= signed(by);
        inode, by => inode.ctime_ns ^= signed(by);
        inode, by => inode.btime_ns ^= signed(by);
        inode, _by => inode.flags.toggle(holdfast_common::InodeFlags::IMMUTABLE);
        inode, by => inode.truncate_generation ^= by;
        inode, by => inode.data_version ^= by;
        inode, by => inode.stamps.get_or_insert_default().used_s ^= signed(by);
        inode, by => inode.stamps.get_or_insert_default().written_s ^= signed(by);
        inode, by => inode.body = match inode.body.clone() {
            Body::Plain => Body::Directory { parent: InodeId(by), next_cookie: 0 },
            Body::Directory { parent, next_cookie } => Body::Directory { parent, next_cookie: next_cookie ^ by },
            Body::Symlink(target) => Body::Symlink(longer(&target, by).as_ref().into()),
        };
        inode, by => inode.body = match inode.body.clone() {
            Body::Plain => Body::Symlink(longer(b"", by).as_ref().into()),
            Body::Directory { parent, next_cookie } => Body::Directory { parent: InodeId(parent.0 ^ by), next_cookie },
            Body::Symlink(_) => Body::Plain,
        };
    });
    all.extend(fields! { |table| table.namespace.raw().dentries;
        dentry, by => dentry.inode.0 ^= by;
        dentry, by => dentry.kind = if by % 2 == 0 && dentry.kind != Kind::Fifo { Kind::Fifo } else { Kind::Socket };
        dentry, by => dentry.cookie ^= by;
    });
    all.extend(fields! { |table| table.namespace.raw().cookies;
        name, by => *name = NameProbe::new(InodeId(name.inode().0 ^ by), name.name()).unwrap().to_key();
        name, by => *name = NameProbe::new(name.inode(), &longer(name.name(), by)).unwrap().to_key();
    });
    all.extend(fields! { |table| table.extents.raw().base;
        run, by => run.length_bytes ^= narrow(by);
        run, by => run.chunk_offset ^= narrow(by);
        run, by => run.chunk.0 ^= by;
    });
    all.extend(fields! { |table| table.extents.raw().dead; end, by => *end ^= by; });
    all.extend(fields! { |table| table.extents.raw().fresh; run, by => run.chunk.0 ^= by; });
    all.extend(fields! { |table| table.extents.raw().allocated; end, by => *end ^= by; });
    all.extend(fields! { |table| table.chunks.raw().chunks;
        chunk, by => chunk.nonce.0 ^= by;
        chunk, by => chunk.group.0 ^= by;
        chunk, by => chunk.epoch.0 ^= by;
        chunk, by => chunk.length_bytes ^= narrow(by);
        chunk, by => chunk.shard_length_bytes ^= narrow(by);
        chunk, by => chunk.data_shards ^= tiny(by);
        chunk, by => chunk.parity_shards ^= tiny(by);
        chunk, by => chunk.slots = [chunk.slots[0] ^ tiny(by)].iter().chain(&chunk.slots[1..]).copied().collect();
        chunk, by => chunk.slots = longer(&chunk.slots, by).as_ref().into();
        chunk, by => chunk.live_bytes ^= by;
        chunk, by => chunk.freed_ns ^= signed(by);
    });
    all.extend(fields! { |table| table.namespace.raw().xattrs; value, by => *value = longer(&value, by); });
    all.extend(fields! { |table| table.sessions.raw().sessions;
        session, by => session.client_key = longer(&session.client_key, by);
        session, by => session.description = format!("{}{by}", session.description).into();
        session, by => session.opened_ns ^= signed(by);
        session, by => session.acknowledged_below ^= by;
        session, by => session.replies.insert(by, Bytes::new());
        session, by => session.chunk_ranges = std::iter::once(by..u64::MAX).collect();
        session, by => session.reserved_bytes ^= by;
        session, by => session.inodes.end ^= by;
    });
    all.extend(fields! { |table| table.sessions.raw().client_keys; session, by => session.0 ^= by; });
    all.extend(fields! { indexed |table| table.chunks.groups_mut().raw().groups;
        group, by => group.epoch.0 ^= by;
        group, by => group.slots = slots(&group.slots, |slot| other_disk(&mut slot.member, by));
        group, by => group.slots = slots(&group.slots, |slot| other_node(&mut slot.member, by));
        group, by => group.slots = slots(&group.slots, |slot| other_disk(&mut slot.former, by));
        group, by => group.slots = slots(&group.slots, |slot| other_node(&mut slot.former, by));
        group, by => group.slots = slots(&group.slots, |slot| other_disk(&mut slot.next, by));
        group, by => group.slots = slots(&group.slots, |slot| other_node(&mut slot.next, by));
        group, by => group.slots = slots(&group.slots, |slot| slot.since_epoch.0 ^= by);
        group, by => {
            let _ = by;
            group.state = GroupState::GroupFull;
        };
        group, by => group.used_bytes ^= by;
        group, by => group.capacity_bytes ^= by;
        group, by => group.changed ^= by;
    });
    all.extend(fields! { |table| table.chunks.raw().owed;
        owed, by => owed.chunk.0 ^= by;
        owed, by => owed.entries ^= by;
    });
    all.extend(fields! { |table| table.chunks.groups_mut().raw().departed; node, by => node.0 ^= by; });
    all.extend(keys());
    all.extend(single_numbers());
    all
}

fn other_disk(member: &mut Option<Member>, by: u64) {
    let (node, disk) = member.unwrap_or_default();
    *member = Some((node, DiskId(disk.0 ^ by)));
}

fn other_node(member: &mut Option<Member>, by: u64) {
    let (node, disk) = member.unwrap_or_default();
    *member = Some((NodeId(node.0 ^ by), disk));
}

fn slots(slots: &[Slot], change: impl Fn(&mut Slot)) -> std::sync::Arc<[Slot]> {
    let mut slots = slots.to_vec();
    change(&mut slots[1]);
    slots.into()
}

fn keys() -> Vec<Change> {
    vec![
        |table, n, by| rekey!(table.namespace.raw().inodes, n, |key| InodeId(key.0 ^ by)),
        |table, n, by| {
            rekey!(table.namespace.raw().dentries, n, |key| NameProbe::new(InodeId(by), key.name()).unwrap().to_key());
        },
        |table, n, by| rekey!(table.namespace.raw().cookies, n, |(inode, cookie)| (InodeId(inode.0 ^ by), cookie)),
        |table, n, by| rekey!(table.namespace.raw().cookies, n, |(inode, cookie)| (inode, cookie ^ by)),
        |table, n, by| rekey!(table.extents.raw().base, n, |(inode, offset)| (InodeId(inode.0 ^ by), offset)),
        |table, n, by| rekey!(table.extents.raw().base, n, |(inode, offset)| (inode, offset ^ by)),
        |table, n, by| rekey!(table.extents.raw().dead, n, |(inode, from)| (inode, from ^ by)),
        |table, n, by| rekey!(table.extents.raw().fresh, n, |(inode, offset)| (inode, offset ^ by)),
        |table, n, by| rekey!(table.extents.raw().allocated, n, |(inode, page)| (InodeId(inode.0 ^ by), page)),
        |table, n, by| rekey!(table.extents.raw().allocated, n, |(inode, page)| (inode, page ^ by)),
        |table, n, by| rekey!(table.chunks.raw().chunks, n, |key| (key.0 ^ by).into()),
        |table, n, by| rekey!(table.chunks.raw().freed, n, |(time_ns, chunk)| (time_ns ^ signed(by), chunk)),
        |table, n, by| rekey!(table.chunks.raw().freed, n, |(time_ns, chunk)| (time_ns, (chunk.0 ^ by).into())),
        |table, n, by| rekey!(table.chunks.raw().owed, n, |key| DiskId(key.0 ^ by)),
        |table, n, by| rekey!(table.chunks.groups_mut().raw().departed, n, |key| DiskId(key.0 ^ by)),
        |table, n, by| rekey!(table.namespace.raw().orphans, n, |key| InodeId(key.0 ^ by)),
        |table, n, by| rekey!(table.sessions.raw().sessions, n, |key| (key.0 ^ by).into()),
        |table, n, by| rekey!(table.sessions.raw().client_keys, n, |key| longer(&key, by)),
        |table, n, by| {
            rekey!(table.chunks.groups_mut().raw().group_changes, n, |(changed, group)| (changed ^ by, group))
        },
        |table, n, by| {
            rekey!(table.chunks.groups_mut().raw().group_changes, n, |(changed, group)| (
                changed,
                GroupId(group.0 ^ by)
            ))
        },
        |table, n, by| rekey!(table.chunks.groups_mut().raw().groups, n, |key| GroupId(key.0 ^ by)),
        |table, n, by| {
            rekey!(table.namespace.raw().xattrs, n, |key| NameProbe::new(key.inode(), &longer(key.name(), by))
                .unwrap()
                .to_key());
        },
        |table, n, by| {
            let id = nth_key!(table.sessions.raw().sessions, n);
            table.sessions.raw().sessions.get_mut(&id).unwrap().replies.insert(u64::MAX, longer(b"reply", by));
        },
    ]
}

fn single_numbers() -> Vec<Change> {
    vec![
        |table, _, by| *table.namespace.raw().next_inode ^= by,
        |table, _, by| *table.chunks.raw().next_chunk ^= by,
        |table, _, by| *table.sessions.raw().next_session ^= by,
        |table, _, by| *table.chunks.groups_mut().raw().next_group ^= by,
        |table, _, by| *table.chunks.groups_mut().raw().groups_version ^= by,
        |table, _, by| *table.chunks.raw().floor ^= by,
        |table, _, by| *table.volume.raw().last_time_ns ^= signed(by),
        |table, _, by| *table.namespace.raw().mapped_pages ^= by,
        |table, _, by| *table.extents.raw().allocated_pages ^= by,
        |table, _, by| table.sessions.raw().reservations.restore_session(by),
        |table, _, by| *table.volume.raw().feature_level ^= narrow(by),
        |table, _, by| table.chunks.raw().taken.first ^= by,
        |table, _, by| table.chunks.raw().taken.unused ^= by,
        |table, _, by| *table.chunks.raw().taken = crate::state::Taken { first: 9, unused: 0, kept: vec![by] },
        |table, _, by| table.volume.raw().configuration.as_mut().unwrap().volume.0 ^= by,
        |table, _, by| table.volume.raw().configuration.as_mut().unwrap().incarnation.0 ^= by,
        |table, _, by| table.volume.raw().configuration.as_mut().unwrap().data_shards ^= tiny(by),
        |table, _, by| table.volume.raw().configuration.as_mut().unwrap().parity_shards ^= tiny(by),
        |table, _, by| table.volume.raw().configuration.as_mut().unwrap().quota_bytes ^= by,
        |table, _, by| table.volume.raw().configuration.as_mut().unwrap().name += &by.to_string(),
        |table, _, _| *table.volume.raw().configuration = None,
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn one_changed_field_of_any_record_gives_another_digest(n in 0..9_usize, by in 1..u64::MAX) {
        let table = full_table().table;
        let digest = table.digest();
        for (index, change) in changes().into_iter().enumerate() {
            let mut changed = table.clone();
            change(&mut changed, n, by);
            prop_assert!(changed.digest() != digest, "change {} of record {} by {}", index, n, by);
            // The sums were taken before the record was packed.
            prop_assert_eq!(changed.check_sums(), Ok(()), "change {} is not stored as it was made", index);
        }
    }
}

#[test]
fn equal_contents_give_equal_digests_however_they_came_about() {
    let fixture = full_table();
    let restored = Table::restore(&mut image(&fixture.table).as_slice()).unwrap();
    assert_eq!(restored.digest(), fixture.table.digest());
    let mut changed = fixture.table.clone();
    for by in [1, 2, 3, 2, 1, 3] {
        changed.namespace.raw().inodes.get_mut(&InodeId::ROOT).unwrap().atime_ns ^= by;
        assert_eq!(changed.digest() == fixture.table.digest(), changed == fixture.table);
    }
    assert!(changed == fixture.table);
}

/// Stable across builds: replicas of different ones compare it.
#[test]
fn the_digest_of_a_table_is_pinned() {
    for (level, digest) in
        [(1, 17_353_193_991_459_912_952), (2, 11_767_105_222_318_565_409), (3, 13_462_998_095_756_458_650)]
    {
        let mut fixture = Fixture::at_level(level, 0);
        fixture.create(ROOT, b"kept", Kind::Symlink);
        fixture.create(ROOT, b"orphan", Kind::File);
        fixture.ok(Op::Unlink(Unlink { parent: ROOT, name: b"orphan"[..].into(), directory: false, remover: None }));
        fixture.ok(create(ROOT, b"directory", Kind::Directory));
        assert_eq!(fixture.table.digest(), digest, "level {level}");
    }
}

#[test]
fn the_digest_of_a_table_with_an_open_slot_is_pinned() {
    let mut fixture = Fixture::at_level(HEALING_LEVEL, 0);
    fixture.ok(Op::VacateSlot(VacateSlot { group: 1, epoch: 1, slot: 3 }));
    for disk in [9, 10] {
        fixture.ok(Op::AssignSlot(AssignSlot { group: 1, epoch: disk - 7, slot: 3, disk, node: 100 + disk }));
    }
    assert_eq!(fixture.table.digest(), 17_406_142_534_570_903_553);
}
