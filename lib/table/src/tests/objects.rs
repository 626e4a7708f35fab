//! Transactions, records, events, and listings in key order.

use super::persistence::image;
use super::*;
use crate::state::events::EVENTS_MAX;
use holdfast_common::{InodeId, Random};
use holdfast_proto::CREATED_INODE;
use holdfast_proto::meta::step::Change;
use holdfast_proto::meta::{
    Link, ListKeys, NameGuard, ObjectEvent, Resolve, SetAttr, SetRecord, StateGuard, Step, Transact, Unlink,
};
use std::collections::BTreeSet;

fn node(parent: u64, name: &str, kind: Kind) -> CreateNode {
    CreateNode { parent, name: name.to_owned().into(), kind: kind.into(), exclusive: true, ..CreateNode::default() }
}

#[test]
fn a_transaction_applies_all_steps_with_its_event_or_nothing() {
    let mut fixture = Fixture::new();
    let inode = fixture.create(ROOT, b"old", Kind::File);
    let changes = [
        Change::Create(node(ROOT, "a", Kind::Directory)),
        Change::Create(node(CREATED_INODE, "b", Kind::Directory)),
        Change::Link(Link { inode, parent: CREATED_INODE, name: "new".into() }),
        Change::Record(SetRecord { inode, record: "record".into() }),
        Change::Unlink(Unlink { parent: ROOT, name: "old".into(), directory: false, remover: None }),
    ];
    let valid = Transact {
        names: vec![NameGuard { parent: ROOT, name: "old".into(), inode }],
        states: vec![StateGuard { inode, ctime_ns: fixture.attr(inode).ctime_ns, data_version: 0 }],
        steps: changes.map(|change| Step { change: Some(change) }).into(),
        event: Some(ObjectEvent::default().into()),
        ..Transact::default()
    };
    let mut refused = |change: fn(&mut Transact), code| {
        let mut changed = valid.clone();
        change(&mut changed);
        fixture.refused(Op::Transact(changed), code);
    };
    refused(|it| it.names[0].inode = 0, Code::Changed);
    refused(|it| it.states[0].ctime_ns += 1, Code::Changed);
    refused(|it| it.states[0].data_version += 1, Code::Changed);
    refused(|it| it.steps.extend_from_within(4..), Code::NotFound);
    refused(|it| it.steps.push(Step::default()), Code::Invalid);
    let command = fixture.next_command(Op::Transact(valid));
    for _ in 0..2 {
        assert_eq!(claims::apply_claimed(&mut fixture.table, &command).code(), Code::Ok);
    }
    assert_eq!(fixture.table.events_after(0).count(), 1);
    assert!(fixture.table.list_xattr(InodeId(inode)).unwrap().is_empty());

    let path =
        Resolve { inode: ROOT, names: vec!["a".into(), "b".into(), "new".into(), "..".into()], ..Resolve::default() };
    for (size_bytes, is_modified) in [(None, false), (Some(1), true)] {
        fixture.ok(Op::SetAttr(SetAttr { inode, size_bytes, mode: Some(0o600), ..SetAttr::default() }));
        let last = fixture.table.resolve(&path).unwrap().entries.pop().unwrap();
        assert_eq!((&last.record[..], last.is_modified), (&b"record"[..], is_modified));
    }
}

#[test]
fn an_event_keeps_its_origin_only_once_every_replica_decodes_it() {
    let sent = ObjectEvent { source_address: "::1".into(), request_id: Some(7), ..ObjectEvent::default() };
    for (level, expected) in [(24, ObjectEvent::default()), (25, sent.clone())] {
        let mut fixture = Fixture::at_level(level, 0);
        fixture.ok(Op::Transact(Transact { event: Some(sent.clone().into()), ..Transact::default() }));
        assert_eq!(fixture.table.events_after(0).next().unwrap().object, Some(expected));
    }
}

#[test]
fn the_last_events_survive_a_snapshot_and_count_in_the_digest() {
    let mut table = Fixture::new().table;
    let empty = table.digest();
    (0..EVENTS_MAX + 2).for_each(|_| {
        table.events.append(holdfast_proto::meta::Event {
            object: Some(ObjectEvent::default()),
            time_ns: 5,
            ..Default::default()
        })
    });
    let restored = Table::restore(&mut image(&table).as_slice()).unwrap();
    assert!(restored == table && restored.digest() != empty);
    assert!(restored.events_after(0).map(|event| event.sequence).eq(3..=EVENTS_MAX + 2));
}

#[test]
fn pages_of_every_size_equal_a_sorted_flat_list() {
    for seed in 0..40 {
        let mut random = Random::stream(seed, "keys", &[]);
        let mut below = |bound: usize| usize::try_from(random.bits() % bound as u64).unwrap();
        let (mut fixture, mut directories, mut keys) = (Fixture::new(), vec![(ROOT, String::new())], BTreeSet::new());
        let long = "a".repeat(255);
        for _ in 0..50 {
            let (parent, path) = directories[below(directories.len())].clone();
            let name = ["a", "a.", "a.b", "a-", "a!a", "a0", "ab", "b", "é", &long][below(10)];
            let kind = [Kind::File, Kind::File, Kind::Directory, Kind::Directory, Kind::Fifo][below(5)];
            match fixture.run(Op::Create(node(parent, name, kind))).attr.map(|attr| (kind, attr.inode)) {
                Some((Kind::File, _)) => _ = keys.insert(format!("{path}{name}")),
                Some((Kind::Directory, inode)) => {
                    _ = keys.insert(directories.push_mut((inode, format!("{path}{name}/"))).1.clone())
                }
                _ => {}
            }
        }
        for _ in 0..100 {
            let mut part_of_key =
                |bound| keys.iter().nth(below(keys.len())).unwrap().chars().take(below(bound)).collect::<String>();
            let (prefix, from) = (part_of_key(4), part_of_key(7));
            let delimiter = ["", "", "/", ".", "a", "/a", "b/"][below(7)];
            let summary = |key: &String| match key.strip_prefix(&prefix)?.split_once(delimiter) {
                Some((head, _)) if !delimiter.is_empty() => Some(format!("{prefix}{head}{delimiter}")),
                _ => Some(key.clone()),
            };
            let expected: BTreeSet<_> = keys
                .iter()
                .filter(|key| !key.starts_with("b/"))
                .filter_map(summary)
                .filter(|key| *key >= from)
                .collect();
            let max_entries = [1, 2, 3, 7, 1000][below(5)];
            let first = ListKeys {
                objects_only: false,
                unescapes: false,
                inode: ROOT,
                from: from.into(),
                prefix,
                delimiter: delimiter.into(),
                excluded: "b/".into(),
                max_entries,
            };
            let (mut listed, mut next) = (Vec::new(), Some(first.from.clone()));
            while let Some(from) = next {
                let (page, _) = fixture.table.list_keys(&ListKeys { from, ..first.clone() }).unwrap();
                listed.extend(page.entries.into_iter().map(|entry| entry.key));
                next = page.next;
            }
            assert_eq!(listed, Vec::from_iter(expected), "seed {seed}: {first:?}");
        }
    }
}
