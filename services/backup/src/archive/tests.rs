//! Round trips, damage, hostile records, and extraction by tar.

use super::{Detach, Identity, Item, Link, Node, Place, Reader, Record, Start, VERSION, Writer, Xattr};
use crate::error::{Error, Result};
use bytes::Bytes;
use holdfast_proto::meta::Kind;
use holdfast_proto::volume::Span;
use std::io::Write;
use std::os::unix::fs::MetadataExt as _;

pub(crate) fn identity(snapshot: u64) -> Identity {
    Identity { source: 1, snapshot, created_ns: 1 }
}

pub(crate) fn start(snapshot: u64, base: Option<u64>) -> Start {
    Start { version: VERSION, identity: identity(snapshot), base: base.map(identity), ..Start::default() }
}

fn place(path: &[u8]) -> Place {
    Place::default().child(path)
}

fn node(kind: Kind, path: &[u8]) -> Node {
    Node { place: place(path), kind: kind.into(), mode: 0o750, mtime_ns: 1_500_000_000_000_000_007, ..Node::default() }
}

fn file(path: &[u8], size_bytes: u64, data: &[(u64, u64)]) -> Node {
    Node { size_bytes, data: data.iter().map(|&(start, end)| Span { start, end }).collect(), ..node(Kind::File, path) }
}

fn archive(first: Start, middle: Vec<Record>) -> Vec<Record> {
    [vec![Record::Start(first.into())], middle, vec![Record::End(node(Kind::Directory, b"").into())]].concat()
}

pub(crate) fn sample() -> Vec<Record> {
    let long = [&b"d/new\nline\xff"[..], &[b'n'; 200][..]].concat();
    let xattrs = vec![Xattr { name: "user.a=b".into(), value: "\n\0".into() }];
    let nodes = [
        node(Kind::Directory, b"d"),
        Node { xattrs, ..file(&long, 700, &[(0, 700)]) },
        file(b"sparse", 90_000, &[(3, 5), (600, 1030), (50_001, 50_002)]),
        file(b"tail", 9001, &[(9000, 9001)]),
        file(b"hole", 5000, &[]),
        file(b"nearly-dense", 600, &[(10, 520)]),
        node(Kind::Socket, b"socket"),
        Node { target: "../..//x".into(), ..node(Kind::Symlink, b"symlink") },
    ];
    let mut records = Vec::from(nodes.map(|it| Record::Node(it.into())));
    records.push(Record::Link(Link {
        place: place(b"link"),
        source: place(&long),
        kind: Kind::File.into(),
        attributes: None,
    }));
    archive(start(1, None), records)
}

fn byte_at(offset: u64) -> u8 {
    u8::try_from(offset % 251).unwrap() + 1
}

fn items(records: &[Record]) -> Vec<Item> {
    let mut all = Vec::new();
    for record in records {
        all.push(Item::Record(record.clone()));
        if let Record::Node(node) = record {
            all.extend(node.data.iter().map(|it| Item::Data(it.start, (it.start..it.end).map(byte_at).collect())));
        }
    }
    all
}

pub(crate) fn write(writer: &mut Writer<impl Write>, records: &[Record]) {
    for item in items(records) {
        match item {
            Item::Record(record) => writer.record(&record).unwrap(),
            Item::Data(offset, bytes) => writer.data(offset, &bytes).unwrap(),
        }
    }
}

pub(crate) fn encode(records: &[Record]) -> Vec<u8> {
    let mut bytes = Vec::new();
    write(&mut Writer::new(&mut bytes), records);
    bytes
}

fn decode(bytes: &[u8]) -> Result<Vec<Item>> {
    let mut reader = Reader::new(bytes);
    std::iter::from_fn(|| reader.next_item().transpose()).collect()
}

#[test]
fn concatenated_archives_read_back_only_in_order() {
    let [second, third] = [2, 3].map(|it| archive(start(it, Some(it - 1)), Vec::new()));
    let bytes = [encode(&sample()), vec![0; 2048], encode(&second)].concat();
    assert_eq!(decode(&bytes).unwrap(), items(&[sample(), second].concat()));
    assert!(matches!(decode(&[encode(&sample()), encode(&third)].concat()), Err(Error::OutOfOrder { .. })));
}

#[test]
fn truncation_and_damage_are_reported_with_their_place() {
    let whole = encode(&sample());
    for at in (0..whole.len()).filter(|at| at % 512 == 0 || at % 13 == 0) {
        assert!(matches!(decode(&whole[..at]), Err(Error::Truncated(length)) if length == at as u64), "{at}");
        let mut damaged = whole.clone();
        damaged[at] ^= 1 << (at % 8);
        match decode(&damaged).unwrap_err() {
            Error::Damaged { from, to, .. } => assert!((from..to).contains(&(at as u64)), "{at}"),
            other => assert!(at < 15 && matches!(other, Error::NotArchive(0)), "{at}: {other}"),
        }
    }
}

#[test]
fn a_missing_member_is_noticed() {
    let (records, mut bytes) = (sample(), encode(&sample()));
    bytes.drain(encode(&records[..1]).len()..encode(&records[..2]).len());
    assert!(matches!(decode(&bytes), Err(Error::Damaged { .. })));
}

#[test]
fn no_path_leads_outside_the_target() {
    for path in ["..", "a/../../b", "/etc", "a//b", "a/", ".", "a\0", "", ".holdfast-clone-0/a"].map(Bytes::from) {
        let (new, old) = (place(&path), Place::in_base(path.clone()));
        for record in [
            Record::Node(node(Kind::File, &path).into()),
            Record::Node(Node { place: old.clone(), ..node(Kind::File, b"") }.into()),
            Record::Link(Link { place: new, source: place(b"a"), ..Link::default() }),
            Record::Link(Link { place: place(b"a"), source: old, ..Link::default() }),
            Record::Detach(Detach { path: path.clone(), is_kept: false }),
        ] {
            let error = decode(&encode(&archive(start(2, Some(1)), vec![record]))).unwrap_err();
            assert!(error.to_string().contains("invalid: a path is"), "{path:?}: {error}");
        }
    }
}

#[test]
fn a_later_format_is_refused() {
    let later = archive(Start { version: VERSION + 1, ..start(1, None) }, Vec::new());
    assert!(matches!(decode(&encode(&later)), Err(Error::Version(_))));
}

#[test]
fn tar_extracts_a_full_archive_without_warnings() {
    let directory = tempfile::tempdir().unwrap();
    let at = |path: &[u8]| directory.path().join(holdfast_volume::as_path(path));
    std::fs::write(at(b"a.tar"), encode(&sample())).unwrap();
    let output = std::process::Command::new("tar").args(["-xf", "a.tar"]).current_dir(&directory).output().unwrap();
    assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
    for record in sample() {
        let Record::Node(node) = record else { continue };
        if node.kind() == Kind::File {
            let has_data = |offset| node.data.iter().any(|it| (it.start..it.end).contains(&offset));
            let expected = (0..node.size_bytes).map(|offset| if has_data(offset) { byte_at(offset) } else { 0 });
            assert!(expected.eq(std::fs::read(at(&node.place.below)).unwrap()), "{node:?}");
        }
    }
    let linked = at(b"link").metadata().unwrap();
    assert_eq!((linked.nlink(), linked.mtime(), linked.mtime_nsec()), (2, 1_500_000_000, 7));
    assert_eq!(at(b"symlink").read_link().unwrap().as_os_str(), "../..//x");
}

#[test]
fn archives_of_version_1_stay_readable() {
    let items = decode(include_bytes!("../../../../tests/fuzz/corpus/archive/version-1")).unwrap();
    let Item::Record(Record::Start(first)) = &items[0] else { panic!("{items:?}") };
    assert_eq!((first.name.as_str(), first.settings.quotas[0].quota.unwrap().limit_bytes), ("one", 1 << 20));
    let moved =
        Link { place: place(b"e"), source: Place::in_base("d".into()), kind: Kind::Directory.into(), attributes: None };
    for expected in [
        Item::Data(0, "one\n".into()),
        Item::Record(Record::Detach(Detach { path: "d".into(), is_kept: true })),
        Item::Record(Record::Link(moved)),
    ] {
        assert!(items.contains(&expected), "{expected:?}");
    }
    let at = items.iter().position(|it| *it == Item::Data(5000, "two".into())).unwrap();
    let Item::Record(Record::Node(it)) = &items[at - 1] else { panic!("{items:?}") };
    assert_eq!((it.mode, it.uid, it.gid, it.size_bytes, it.mtime_ns), (0o640, 7, 8, 5003, 1_000_000_000_000));
    assert_eq!(it.xattrs, [Xattr { name: "user.a".into(), value: "b".into() }]);
}
