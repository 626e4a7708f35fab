//! Snapshots against what the live tree showed when they were taken. Quotas and the trash run along: each step ends with a recount.

use super::{Fixture, ROOT, chunk, create, file_commit, remap, repack};
use crate::Table;
use crate::state::PiecesMax;
use bytes::Bytes;
use holdfast_common::test_size::short_or_long;
use holdfast_common::{FileOffset, InodeId, Random};
use holdfast_proto::dedupe::Redirect;
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::*;
use holdfast_proto::snapshots::{DIRECTORY_NAME, live, tagged};
use holdfast_proto::volume::manage::Change;
use holdfast_proto::volume::query::Subject;
use holdfast_proto::volume::{
    Account, AccountKind, Diff, NameCopies, Policy, Purge, Query, Quota, Report, Requester, Restore,
};
use std::collections::BTreeMap;

const NAMES: [&[u8]; 5] = [b"a", b"a.", b"b", b"c", b"\xc3\xa4"];

#[derive(Clone, Debug, PartialEq)]
struct Seen {
    attr: Attr,
    xattrs: Vec<(Bytes, Bytes)>,
    names: Vec<(Bytes, u64)>,
    content: Vec<u8>,
    paths: Vec<Bytes>,
}

/// The inodes below a directory, and its keys.
type Picture = (BTreeMap<u64, Seen>, Vec<String>);

struct Run {
    fixture: Fixture,
    random: Random,
    chunks: BTreeMap<u64, Vec<u8>>,
    /// With their directories.
    snapshots: BTreeMap<u64, (u64, Picture)>,
}

fn index(number: u64) -> usize {
    number.try_into().unwrap()
}

fn report(table: &Table, subject: Subject) -> Result<Report, Code> {
    table.query(&Query { subject: Some(subject), ..Query::default() })
}

impl Run {
    fn bytes(&self, chunk: u64, offset: u32, length: u64) -> &[u8] {
        let all = self
            .fixture
            .table
            .chunks
            .inline_of(chunk.into())
            .map_or_else(|| &self.chunks[&chunk][..], |it| &it.data[..]);
        &all[offset as usize..][..index(length)]
    }

    fn picture(&self, top: InodeId) -> Picture {
        let (table, mut all, mut next) = (&self.fixture.table, BTreeMap::<u64, Seen>::new(), vec![(top, Vec::new())]);
        while let Some((id, path)) = next.pop() {
            let (attr, mut names, mut content, mut cookie) = (table.get_attr(id).unwrap(), Vec::new(), Vec::new(), 0);
            while let Some(entry) = table.read_directory(id, cookie, 1, false).unwrap_or_default().entries.pop() {
                assert_eq!(table.lookup(id, &entry.name).unwrap().inode, entry.inode);
                next.push((InodeId(entry.inode), [&path[..], b"/", &entry.name].concat()));
                names.push((entry.name, live(InodeId(entry.inode)).0));
                cookie = entry.cookie;
            }
            while attr.kind() == Kind::File && content.len() < index(attr.size_bytes) {
                let at = content.len() as u64;
                let map = table.read_map(id, FileOffset(at), attr.size_bytes - at, 3).unwrap().1;
                content.resize(index(at + map.covered_bytes), 0);
                for it in map.extents {
                    let data = self.bytes(it.chunk, it.chunk_offset, it.length_bytes);
                    content[index(it.file_offset)..][..data.len()].copy_from_slice(data);
                }
            }
            let xattrs = table
                .list_xattr(id)
                .unwrap()
                .into_iter()
                .map(|name| (table.get_xattr(id, &name).unwrap(), name))
                .collect();
            let attr = Attr { inode: live(id).0, atime_ns: 0, flags: 0, ..attr };
            let seen = all.entry(attr.inode).or_insert(Seen { attr, xattrs, names, content, paths: Vec::new() });
            seen.paths.push(path.into_iter().skip(1).collect());
            seen.paths.sort();
        }
        let keys = table.list_keys(&ListKeys { inode: top.0, max_entries: 4000, ..Default::default() }).unwrap().0;
        (all, keys.entries.into_iter().map(|it| it.key).collect())
    }

    fn pick(&mut self, from: Vec<u64>) -> u64 {
        from.get(self.random.index(from.len().max(1))).copied().unwrap_or(0)
    }

    fn inode(&mut self, kind: Kind) -> u64 {
        self.pick(
            self.fixture
                .table
                .namespace
                .inodes()
                .iter()
                .filter(|(_, it)| it.kind == kind)
                .map(|(id, _)| id.0)
                .take(5)
                .collect(),
        )
    }

    fn change(&mut self) -> Op {
        let [parent, new_parent, inode, other] =
            [Kind::Directory, Kind::Directory, Kind::File, Kind::File].map(|kind| self.inode(kind));
        let [name, new_name] = [(); 2].map(|()| NAMES[self.random.index(NAMES.len())]);
        let (offset, length_bytes, flip) = (self.random.below(150), self.random.below(50) + 1, self.random.one_in(3));
        let data: Vec<u8> = (0..length_bytes).map(|_| self.random.bits().to_le_bytes()[0] | 1).collect();
        match self.random.below(20) {
            0..3 => create(parent, name, if flip { Kind::Directory } else { Kind::File }),
            3 => Op::Link(Link { inode, parent, name: name.into() }),
            4..7 => Op::Unlink(Unlink { parent, name: name.into(), directory: flip, remover: None }),
            7..10 => Op::Rename(Rename {
                parent,
                name: name.into(),
                new_parent,
                new_name: new_name.into(),
                exchange: flip,
                ..Default::default()
            }),
            10 => {
                Op::SetAttr(SetAttr { inode, size_bytes: Some(offset), uid: Some(flip.into()), ..Default::default() })
            }
            11 => Op::Fallocate(Fallocate {
                inode,
                offset,
                length_bytes,
                mode: 1 + i32::from(flip),
                ..Default::default()
            }),
            12 if flip => Op::RemoveXattr(RemoveXattr { inode, name: name.into() }),
            12 => Op::SetXattr(SetXattr { inode, name: name.into(), value: data.into(), ..Default::default() }),
            13 | 14 => {
                let from_inode = tagged(self.pick(self.snapshots.keys().copied().chain([0]).collect()), other.into()).0;
                Op::CopyRange(CopyRange {
                    inode,
                    offset,
                    from_inode,
                    from_offset: offset / 2,
                    length_bytes,
                    ..Default::default()
                })
            }
            _ => {
                let id = if flip { 0 } else { self.fixture.reserve_chunk() };
                let inline = flip.then(|| Inline::of(data.clone().into()));
                self.chunks.insert(id, data);
                let file =
                    FileCommit { inline, is_written_through: true, ..file_commit(inode, offset, length_bytes, id) };
                Op::Commit(Commit {
                    chunks: Vec::from_iter((!flip).then(|| chunk(id, length_bytes.try_into().unwrap()))),
                    files: vec![file],
                    closed: Vec::new(),
                })
            }
        }
    }

    fn repack(&mut self) {
        let table = self.fixture.table.clone();
        let all: Vec<_> =
            table.remnants(Default::default()).filter(|it| it.run.chunk != crate::records::HOLE).collect();
        let inline = all
            .iter()
            .filter(|it| table.chunks.inline().contains(&it.run.chunk) && table.extents().is_settled(live(it.inode)));
        assert!(inline.eq(&table.inline_remnants()));
        let (mut data, mut moves) = (vec![0], Vec::new());
        for it in all {
            let skipped = if self.random.one_in(4) { it.run.length_bytes / 2 } else { 0 };
            let (from_offset, length_bytes) = (it.run.chunk_offset + skipped, it.run.length_bytes - skipped);
            let step = repack::step(it.inode.0, it.file_offset + u64::from(skipped), length_bytes, it.run.chunk.0);
            moves.extend(self.random.one_in(3).then(|| Move {
                from_offset,
                chunk_offset: data.len().try_into().unwrap(),
                ..step
            }));
            data.extend(self.bytes(it.run.chunk.0, from_offset, length_bytes.into()));
        }
        let id = repack::take(&mut self.fixture);
        assert_eq!(repack::repack(&mut self.fixture, chunk(id, data.len().try_into().unwrap()), moves).0, Code::Ok);
        assert!(
            self.fixture.table.snapshots.starting_at(0).eq(table.snapshots.starting_at(0)),
            "repacking saves nothing"
        );
        self.chunks.insert(id, data);
    }

    /// Redirects the middle of some extents to equal bytes, which repacking leaves behind in live and in freed chunks.
    fn remap(&mut self) {
        let (before, live_tree, mut redirects) = (self.fixture.table.clone(), self.picture(InodeId::ROOT), Vec::new());
        for it in remap::listed(&before) {
            let skipped = it.length_bytes / 4;
            let (from_offset, length_bytes) = (it.chunk_offset + skipped, it.length_bytes - 2 * skipped);
            let data = self.bytes(it.chunk, from_offset, length_bytes.into()).to_vec();
            let mut copies = self.chunks.iter().filter(|_| self.random.one_in(2));
            redirects.extend(copies.find_map(|(&to_chunk, all)| {
                let to_offset = all.windows(data.len()).position(|window| window == data)?.try_into().unwrap();
                let (inode, file_offset) = (it.inode, it.file_offset + u64::from(skipped));
                Some(Redirect {
                    inode,
                    file_offset,
                    length_bytes,
                    from_chunk: it.chunk,
                    from_offset,
                    to_chunk,
                    to_offset,
                    to_inode: 0,
                })
            }));
        }
        remap::remap(&mut self.fixture, redirects);
        let table = &self.fixture.table;
        assert!(
            table.namespace.inodes() == before.namespace.inodes()
                && table.quotas == before.quotas
                && table.events == before.events
        );
        assert!(table.snapshots.starting_at(0).eq(before.snapshots.starting_at(0)), "remapping saves nothing");
        assert_eq!(self.picture(InodeId::ROOT), live_tree);
    }

    /// Each copy equals its original in the snapshot.
    fn copy_names(&mut self, to: u64) {
        let id = self.pick(self.snapshots.keys().copied().collect());
        let (top, (pictured, _)) = self.snapshots[&id].clone();
        let (from, names) =
            (tagged(id, top.into()).0, Vec::from_iter(pictured[&top].names.iter().map(|it| it.0.clone())));
        let op = Change::CopyNames(NameCopies { from, to, names, copies_records: true });
        let response = self.fixture.run(Op::Manage(op.into()));
        let shown = |it: &Seen| (it.attr.mode, it.attr.uid, it.attr.mtime_ns, it.xattrs.clone(), it.content.clone());
        for (index, (name, inode)) in (0..).zip(&pictured[&top].names).filter(|_| response.code() == Code::Ok) {
            if response.refusals.iter().all(|it| it.index != index) {
                let copy = self.fixture.table.lookup(to.into(), name).unwrap().inode;
                assert_eq!(shown(&self.picture(to.into()).0[&copy]), shown(&pictured[inode]));
            }
        }
    }

    fn step(&mut self) {
        let (directory, flip) = (self.inode(Kind::Directory), self.random.one_in(2));
        let trashed = self.pick(self.fixture.table.trash.entries_from(0).map(|it| it.id).collect());
        let requester = flip.then(|| Requester { top: ROOT, ..Requester::default() });
        let account =
            if flip { Account { kind: AccountKind::User.into(), id: 1 } } else { Account { kind: 0, id: directory } };
        let op = match self.random.below(60) {
            0..3 if self.fixture.table.extents.dead().0.len() == 0 && self.fixture.attr(directory).nlink > 0 => {
                let directory = if flip { ROOT } else { directory };
                let picture = self.picture(directory.into());
                self.snapshots.insert(self.fixture.take_snapshot(directory), (directory, picture));
                return;
            }
            3..6 if self.snapshots.len() > 3 => {
                let id = self.pick(self.snapshots.keys().copied().collect());
                self.snapshots.remove(&id);
                Op::Manage(Change::DeleteSnapshot(id).into())
            }
            6 => return self.repack(),
            7 => return self.fixture.settle(),
            8..12 => Op::Maintain(Change::MergeHistory(true).into()),
            12..18 => Op::FreeDead(FreeDead {
                inodes: self.fixture.table.extents().inodes_with_dead(2).iter().map(|it| it.0).collect(),
                max_extents: 9,
            }),
            18 => Op::Manage(
                Change::SetQuota(Quota { account: Some(account), limit_inodes: 12, ..Quota::default() }).into(),
            ),
            19 => Op::Manage(Change::RemoveQuota(account).into()),
            20 | 21 => Op::Maintain(Change::CountQuota(true).into()),
            22 => Op::Manage(
                Change::Restore(Restore {
                    id: trashed,
                    parent: directory,
                    name: NAMES[index(trashed % 5)].into(),
                    requester,
                })
                .into(),
            ),
            23 => Op::Manage(Change::Purge(Purge { ids: vec![trashed] }).into()),
            24 => return self.remap(),
            25 | 26 if !self.snapshots.is_empty() => return self.copy_names(directory),
            _ => self.change(),
        };
        let before = self.fixture.table.clone();
        if self.fixture.run(op).code() != Code::Ok {
            self.fixture.assert_same_but_replies(&before);
        }
    }

    fn compare(&self) {
        let (table, mut image) = (&self.fixture.table, Vec::new());
        table.save(&mut image).unwrap();
        table.assert_paged_reloads();
        assert!(Table::restore(&mut image.as_slice()).unwrap() == *table);
        for (&id, (directory, picture)) in &self.snapshots {
            assert_eq!(self.picture(tagged(id, InodeId(*directory))), *picture, "snapshot {id}");
            for (inode, seen) in &picture.0 {
                let mut paths = report(table, Subject::Paths(tagged(id, InodeId(*inode)).0)).unwrap().paths;
                paths.sort();
                assert_eq!(paths, seen.paths);
            }
            self.snapshots.range(id + 1..).for_each(|(later, _)| self.compare_diff(id, *later));
        }
    }

    fn compare_diff(&self, from: u64, to: u64) {
        let diff = |inode| report(&self.fixture.table, Subject::Diff(Diff { from, to, inode }));
        let listed = diff(0).inspect_err(|code| assert_eq!(*code, Code::Unavailable)).ok();
        let has = |inode, name: &[u8]| {
            listed.iter().all(|all| all.differences.iter().any(|it| it.inode == inode && it.name == name))
        };
        for (&inode, old) in &self.snapshots[&from].1.0 {
            let Some(new) = self.snapshots[&to].1.0.get(&inode) else { continue };
            assert!(has(inode, b"") || (old.attr, &old.xattrs) == (new.attr, &new.xattrs));
            assert!(
                old.names
                    .iter()
                    .chain(&new.names)
                    .all(|it| has(inode, &it.0) || old.names.contains(it) == new.names.contains(it))
            );
            let page = |cursor| {
                let query =
                    Query { subject: Some(Subject::Diff(Diff { from, to, inode })), cursor, ..Query::default() };
                self.fixture.table.query(&query).unwrap()
            };
            let pages = std::iter::successors(Some(page(Bytes::new())), |last| last.next.clone().map(page));
            let ranges = Vec::from_iter(pages.flat_map(|it| it.ranges));
            let byte = |seen: &Seen, at| seen.content.get(index(at)).copied().unwrap_or(0);
            assert!(
                (0..200).all(
                    |at| byte(old, at) == byte(new, at) || ranges.iter().any(|it| (it.start..it.end).contains(&at))
                )
            );
        }
    }
}

#[test]
fn snapshots_keep_what_they_saw_and_leave_nothing_when_they_are_deleted() {
    let first = std::env::var("HOLDFAST_SEED").map_or(0, |seed| seed.parse().unwrap());
    for seed in first..first + short_or_long(6, 24) {
        println!("HOLDFAST_SEED={seed}");
        let mut run = Run {
            fixture: Fixture::new(),
            random: Random::new(seed),
            chunks: BTreeMap::new(),
            snapshots: BTreeMap::new(),
        };
        run.fixture.table.pieces_max = PiecesMax(if seed % 3 == 0 { 4096 } else { 3 });
        run.fixture.set_policy(Policy {
            trash_s: seed % 2,
            trash_limit_bytes: seed % 4 / 3 * 8192,
            has_feed: true,
            ..Policy::default()
        });
        for _ in 0..25 {
            (0..25).for_each(|_| run.step());
            run.compare();
        }
        assert!(!run.snapshots.is_empty());
        run.snapshots.into_keys().for_each(|id| _ = run.fixture.manage(Change::DeleteSnapshot(id)));
        run.fixture.settle();
        assert_eq!(run.fixture.table.snapshots, Default::default());
    }
}

#[test]
fn a_snapshot_of_a_directory_holds_only_its_data_and_keeps_the_directory() {
    let mut fixture = Fixture::new();
    let directory = fixture.create(ROOT, b"d", Kind::Directory);
    let (inner, ..) = [b"a", b"b"].map(|name| repack::written(&mut fixture, name))[0];
    let unlink = |parent, name: &'static str| {
        Op::Unlink(Unlink { parent, name: name.into(), directory: name == "d", remover: None })
    };
    fixture.ok(Op::Rename(Rename {
        parent: ROOT,
        name: "a".into(),
        new_parent: directory,
        new_name: "a".into(),
        ..Default::default()
    }));
    let id = fixture.take_snapshot(directory);
    [unlink(directory, "a"), unlink(ROOT, "b")].into_iter().for_each(|op| _ = fixture.ok(op));
    fixture.settle();
    assert_eq!((fixture.table.live_count(), fixture.table.snapshots.get(id).unwrap().held_bytes), (1, 100));
    let files = fixture.table.files_of(&(0..9).map(Into::into).collect(), Default::default());
    assert_eq!(files[0].path, format!("/d/.snapshots/{}/a", fixture.table.snapshots.get(id).unwrap().name));

    let history_bytes = fixture.table.snapshots.versions().bytes() + fixture.table.snapshots.past_extents().bytes();
    [create(directory, b"t", Kind::File), unlink(directory, "t")].into_iter().for_each(|op| _ = fixture.ok(op));
    assert_eq!(
        fixture.table.snapshots.versions().bytes() + fixture.table.snapshots.past_extents().bytes(),
        history_bytes,
        "a temporary file leaves no record"
    );

    fixture.refused(unlink(ROOT, "d"), Code::NotEmpty);
    fixture.refused(
        Op::SetAttr(SetAttr { inode: tagged(id, inner.into()).0, mode: Some(0), ..Default::default() }),
        Code::NotPermitted,
    );
    assert_eq!([ROOT, directory].map(|it| fixture.table.lookup(it.into(), DIRECTORY_NAME).is_ok()), [false, true]);
    fixture.manage(Change::DeleteSnapshot(id));
    assert_eq!(fixture.table.get_attr(tagged(id, inner.into())), Err(Code::Stale));
    fixture.ok(unlink(ROOT, "d"));
    fixture.settle();
    assert_eq!(fixture.table.live_count(), 0);
}
