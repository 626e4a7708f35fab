//! Slots that lose their member and get another one (decision 15).

use super::persistence::image;
use super::{Fixture, ROOT, chunk, file_commit, group};
use crate::{Cause, Health, Lacks, Member, PageLimits, Placed, Table, Wound};
use holdfast_common::proof::ShardName;
use holdfast_common::{ChunkId, DiskId, GroupId, NodeId, Nonce};
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{
    AddGroups, AssignSlot, ChunkRecord, Code, FillSlot, GroupState, Kind, SetAttr, SetGroupState, VacateSlot,
};

const SLOT: u32 = 3;
/// The member of that slot, and a disk that is in no group.
const FORMER: Member = (NodeId(104), DiskId(4));
const NEXT: Member = (NodeId(109), DiskId(9));
const PAGE: PageLimits = PageLimits { chunks: 2, bytes: u64::MAX };

fn vacate(epoch: u64) -> Op {
    Op::VacateSlot(VacateSlot { group: 1, epoch, slot: SLOT })
}

fn assign(epoch: u64, (node, disk): Member) -> Op {
    Op::AssignSlot(AssignSlot { group: 1, epoch, slot: SLOT, disk: disk.0, node: node.0 })
}

fn fill(epoch: u64) -> Op {
    Op::FillSlot(FillSlot { group: 1, epoch, slot: SLOT })
}

fn written(fixture: &mut Fixture, name: &'static [u8], epoch: u64) -> (u64, Code) {
    let (inode, id) = (fixture.create(ROOT, name, Kind::File), fixture.reserve_chunk());
    let record = ChunkRecord { epoch, ..chunk(id, 9) };
    (id, fixture.commit_one(record, file_commit(inode, 0, 9, id)))
}

fn place(fixture: &Fixture, chunk: u64, disk: DiskId) -> Placed {
    let name = ShardName { chunk: ChunkId(chunk), shard: 1, nonce: Nonce(chunk * 31) };
    fixture.table.chunks.place(&name, disk)
}

fn wounds(fixture: &Fixture) -> Vec<Wound> {
    fixture.table.chunks.groups().wounds(|_, _| Health::Serving)
}

#[test]
fn a_slot_passes_from_its_member_to_the_next_one() {
    let mut fixture = Fixture::new();
    let (id, code) = written(&mut fixture, b"a", 1);
    assert_eq!((code, wounds(&fixture).len()), (Code::Ok, 0));
    assert_eq!([vacate(1), vacate(2)].map(|op| fixture.lead(op).code()), [Code::Ok, Code::Changed]);
    assert_eq!(wounds(&fixture)[0].state.disks().collect::<Vec<_>>(), [FORMER]);
    assert_eq!(
        fixture.table.chunks.groups().lacks(|_, _| Health::Serving),
        Lacks { open_slots: 1, open_bytes: 2, ..Lacks::default() }
    );
    assert_eq!(written(&mut fixture, b"b", 2).1, Code::RewriteChunk, "nothing new while there is no member");
    assert_eq!(fixture.lead(fill(2)).code(), Code::Changed, "by whom?");
    assert_eq!(fixture.lead(assign(2, NEXT)).code(), Code::Ok);
    assert_eq!(written(&mut fixture, b"c", 3).1, Code::RewriteChunk);
    for disk in [FORMER.1, NEXT.1, DiskId(77)] {
        assert_eq!(place(&fixture, id, disk), Placed::Anywhere, "it may be the last copy");
    }
    assert_eq!([fill(2), fill(3)].map(|op| fixture.lead(op).code()), [Code::Changed, Code::Ok]);
    assert_eq!([FORMER.1, NEXT.1].map(|disk| place(&fixture, id, disk)), [Placed::Nowhere, Placed::Here]);
    assert_eq!(written(&mut fixture, b"d", 3).1, Code::RewriteChunk, "it may lie on the former disk");
    assert_eq!(written(&mut fixture, b"e", 4).1, Code::Ok);
    assert!(
        wounds(&fixture).is_empty() && fixture.table.chunks.groups().lacks(|_, _| Health::Serving) == Lacks::default()
    );
}

#[test]
fn a_slot_is_listed_as_vacant_while_one_of_its_disks_serves() {
    let mut fixture = Fixture::new();
    let listed = |fixture: &Fixture, serving: Member| {
        let vacancies = fixture.table.chunks.groups().vacancies(|member| member == serving);
        Vec::from_iter(vacancies.map(|it| (it.group, it.slot, it.former.unwrap().disk, it.next.map(|next| next.disk))))
    };
    fixture.lead(vacate(1));
    assert_eq!([FORMER, NEXT].map(|serving| listed(&fixture, serving)), [vec![(1, SLOT, 4, None)], vec![]]);
    fixture.lead(assign(2, NEXT));
    assert_eq!([FORMER, NEXT].map(|serving| listed(&fixture, serving)), [[(1, SLOT, 4, Some(9))]; 2]);
    fixture.lead(fill(3));
    assert_eq!(listed(&fixture, NEXT), []);
}

#[test]
fn disks_that_left_a_slot_are_remembered_also_by_snapshots() {
    let mut fixture = Fixture::new();
    let other = (NodeId(110), DiskId(10));
    for op in [vacate(1), assign(2, other), assign(3, NEXT)] {
        assert_eq!(fixture.lead(op).code(), Code::Ok);
    }
    let has = |table: &Table, member| table.disks().contains(&member);
    assert!([FORMER, other, NEXT].iter().all(|member| has(&fixture.table, *member)));
    fixture.lead(fill(4));
    let restored = Table::restore(&mut image(&fixture.table).as_slice()).unwrap();
    restored.check().unwrap();
    assert!(restored == fixture.table && restored.digest() == fixture.table.digest());
    assert!([FORMER, other, NEXT].iter().all(|member| has(&restored, *member)));
    assert_eq!(restored.disks().len(), 8);
}

#[test]
fn a_disk_has_one_slot_of_a_group_and_a_former_member_may_have_its_own_again() {
    let mut fixture = Fixture::new();
    fixture.lead(vacate(1));
    assert_eq!(fixture.lead(assign(2, (NodeId(101), DiskId(1)))).code(), Code::Changed, "the member of another slot");
    assert_eq!(fixture.lead(assign(2, FORMER)).code(), Code::Ok);
    assert_eq!(fixture.lead(fill(3)).code(), Code::Ok);
    assert_eq!(fixture.table.group(GroupId(1)).unwrap().slots[3].disk, FORMER.1.0);
    assert!(fixture.table.chunks.groups().departed().len() == 0, "it never left");
}

/// R26: builds of lower levels know neither a former disk nor a next one.
#[test]
fn before_level_4_a_slot_that_was_vacated_stays_so() {
    let mut fixture = Fixture::at_level(3, 0);
    assert_eq!(fixture.lead(vacate(1)).code(), Code::Ok);
    assert_eq!([assign(2, NEXT), fill(2)].map(|op| fixture.lead(op).code()), [Code::Invalid; 2]);
    assert_eq!(wounds(&fixture)[0].state.disks().count(), 0);
    assert!(fixture.table.chunks.groups().departed().len() == 0);
}

#[test]
fn the_live_chunks_of_a_slot_come_in_pages() {
    let mut fixture = Fixture::new();
    let ids = [b"a", b"b", b"c", b"d"].map(|name| written(&mut fixture, name, 1).0);
    let inode = fixture.create(ROOT, b"elsewhere", Kind::File);
    let elsewhere = fixture.reserve_chunk();
    let record = ChunkRecord { slots: vec![0, 1, 5].into(), ..chunk(elsewhere, 9) };
    assert_eq!(fixture.commit_one(record, file_commit(inode, 0, 9, elsewhere)), Code::Ok);
    let freed = fixture.table.lookup(ROOT.into(), b"b").unwrap().inode;
    fixture.ok(Op::SetAttr(SetAttr { inode: freed, size_bytes: Some(0), ..SetAttr::default() }));
    let page = |after| {
        let page = fixture.table.chunks.chunks_of((GroupId(1), 3), after, PAGE);
        (page.chunks.iter().map(|chunk| chunk.chunk).collect::<Vec<_>>(), page.after)
    };
    let (first, after) = page(ChunkId(0));
    assert_eq!((first, after), (vec![ids[0], ids[2]], Some(ChunkId(ids[2]))));
    assert_eq!(page(ChunkId(ids[2])), (vec![ids[3]], None));
    assert_eq!(fixture.table.chunks.chunks_of((GroupId(2), 3), ChunkId(0), PAGE).after, None);
}

#[test]
fn the_groups_that_lack_the_most_come_first() {
    let mut fixture = Fixture::new();
    fixture.lead(Op::AddGroups(AddGroups { groups: vec![group(2)] }));
    for (group, epoch, slot) in [(1, 1, 0), (2, 1, 4), (2, 2, 5)] {
        fixture.lead(Op::VacateSlot(VacateSlot { group, epoch, slot }));
    }
    let slots = |wounds: Vec<Wound>| wounds.iter().map(|wound| (wound.slot.0.0, wound.slot.1)).collect::<Vec<_>>();
    assert_eq!(slots(wounds(&fixture)), [(2, 4), (2, 5), (1, 0)]);
    // Of the second group the disks 1 to 4 are members, and 5 and 6 former ones.
    let health = |gone: &'static [u64]| {
        move |(_, disk): Member| match disk.0 {
            2 if gone.contains(&2) => Health::Lost,
            other if gone.contains(&other) => Health::Away,
            _ => Health::Serving,
        }
    };
    let lacks = |gone| fixture.table.chunks.groups().lacks(|_, member| health(gone)(member));
    assert_eq!(lacks(&[]), Lacks { open_slots: 3, ..Lacks::default() }, "the former members have all");
    assert_eq!(lacks(&[5, 6]), Lacks { open_slots: 3, bare_groups: 2, ..Lacks::default() });
    assert_eq!(lacks(&[2, 3, 6]), Lacks { open_slots: 5, bare_groups: 2, unreadable_groups: 2, ..Lacks::default() });
    assert_eq!(
        slots(fixture.table.chunks.groups().wounds(|_, member| health(&[2])(member))),
        [(2, 1), (2, 4), (2, 5), (1, 0), (1, 1)]
    );
}

#[test]
fn a_disk_that_is_leaving_is_needed_until_others_have_its_slots() {
    let mut fixture = Fixture::new();
    let (id, _) = written(&mut fixture, b"a", 1);
    let leaving = |disk: DiskId| move |member: Member| if member.1 == disk { Health::Leaving } else { Health::Serving };
    let found = |fixture: &Fixture| {
        let health = leaving(FORMER.1);
        let causes = fixture
            .table
            .chunks
            .groups()
            .wounds(|_, member| health(member))
            .iter()
            .map(|wound| wound.cause)
            .collect::<Vec<_>>();
        (
            causes,
            fixture.table.chunks.groups().lacks(|_, member| health(member)) == Lacks::default(),
            fixture.table.chunks.groups().needs(FORMER.1, health).0,
        )
    };
    assert_eq!(found(&fixture), (vec![Cause::Leaving], true, 1));
    fixture.lead(vacate(1));
    assert_eq!(found(&fixture), (vec![Cause::Moving], true, 1), "nothing is missing");
    fixture.lead(assign(2, NEXT));
    assert_eq!(fixture.table.chunks.groups().needs(NEXT.1, leaving(NEXT.1)).0, 1);
    fixture.lead(fill(3));
    assert_eq!(found(&fixture), (vec![], true, 0));
    // Another slot loses its member: the disk that left may have the last copy of what was there.
    fixture.lead(Op::VacateSlot(VacateSlot { group: 1, epoch: 4, slot: 0 }));
    let lost = |member: Member| if member.1 == DiskId(1) { Health::Lost } else { leaving(FORMER.1)(member) };
    assert_eq!((found(&fixture).2, fixture.table.chunks.groups().needs(FORMER.1, lost).0), (0, 1));
    assert_eq!(place(&fixture, id, FORMER.1), Placed::Nowhere);
}

#[test]
fn an_open_group_is_dispensable_while_another_one_is_whole_and_a_full_one_always() {
    let mut fixture = Fixture::new();
    let is_dispensable = |fixture: &Fixture, group, away| {
        let health = |member: Member| if member.1 == DiskId(away) { Health::Away } else { Health::Serving };
        fixture.table.chunks.groups().is_dispensable(GroupId(group), health)
    };
    assert!(!is_dispensable(&fixture, 1, 99));
    fixture.lead(Op::AddGroups(AddGroups { groups: vec![group(2)] }));
    assert!(is_dispensable(&fixture, 1, 99) && !is_dispensable(&fixture, 1, 2));
    fixture.lead(vacate(1));
    assert!(is_dispensable(&fixture, 1, 99) && !is_dispensable(&fixture, 2, 99));
    fixture.lead(Op::SetGroupState(SetGroupState { group: 2, state: GroupState::GroupFull.into() }));
    assert!(is_dispensable(&fixture, 2, 99));
}
