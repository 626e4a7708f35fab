//! Backup archives, the manifests and key files of scheduled backups, and the bookmarks of copies.
//! Checksums stop most changes early, so the bytes are also taken as a record, which gets a valid one.

use holdfast_backup::archive::{Identity, Item, Node, Reader, Record, Start, VERSION, Writer};
use holdfast_backup::scheduled::{Chains, Entry, Keys, decode_manifest, parse_manifest_key};
use holdfast_mirror::resumed_cookie;
use holdfast_proto::meta::Kind;
use holdfast_proto::volume::Bookmark;
use prost::Message as _;

#[derive(prost::Message)]
struct Envelope {
    #[prost(oneof = "Record", tags = "1, 2, 3, 4, 5")]
    record: Option<Record>,
}

pub(crate) fn run(bytes: &[u8]) {
    check(bytes);
    check_scheduled(bytes);
    if let Ok(bookmark) = Bookmark::decode(bytes) {
        check_position(&bookmark.position);
    }
    if let Some(record) = Envelope::decode(bytes).ok().and_then(|it| it.record) {
        check(&around(record));
    }
}

fn check_scheduled(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    drop(Keys::parse(&text));
    let entry = parse_manifest_key(&text).unwrap_or(Entry { volume: 0, number: 2, volume_name: String::new() });
    let Ok(manifest) = decode_manifest(&entry, &[blake3::hash(bytes).as_bytes(), bytes].concat()) else { return };
    assert_eq!((manifest.volume, manifest.number), (entry.volume, entry.number));
    let chains = Chains::from_iter([manifest]);
    assert!(chains.restorable().all(|it| it.base == 0));
    assert!(chains.chain(entry.number).iter().flatten().all(|it| it.base == 0));
}

/// An incremental archive with this record. Its data is zeros, and is missing if it is long.
fn around(record: Record) -> Vec<u8> {
    let start = Start { version: VERSION, base: Some(Identity::default()), ..Start::default() };
    let spans = if let Record::Node(node) = &record { node.data.clone() } else { Vec::new() };
    let (mut items, mut end) = (vec![Item::Record(Record::Start(start.into())), Item::Record(record)], 0);
    for span in spans {
        let length = span.end.checked_sub(span.start).and_then(|it| u8::try_from(it).ok());
        let Some(length) = length.filter(|_| span.start >= end) else { break };
        items.push(Item::Data(span.start, vec![0; length.into()].into()));
        end = span.end;
    }
    items.push(Item::Record(Record::End(Node { kind: Kind::Directory.into(), ..Node::default() }.into())));
    write(&items)
}

fn write(items: &[Item]) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut writer = Writer::new(&mut bytes);
    for item in items {
        let written = match item {
            Item::Record(record) => writer.record(record),
            Item::Data(offset, data) => writer.data(*offset, data),
        };
        written.expect("memory can be written");
    }
    bytes
}

fn read(bytes: &[u8]) -> Option<Vec<Item>> {
    let (mut reader, mut items) = (Reader::new(bytes), Vec::new());
    while let Some(item) = reader.next_item().ok()? {
        if let Item::Record(record) = &item {
            let source = if let Record::Link(link) = record { link.source.path() } else { Default::default() };
            for path in [record.path(), source] {
                assert!(!path.starts_with(b"/") && path.split(|byte| *byte == b'/').all(|name| name != b".."));
            }
        }
        items.push(item);
    }
    Some(items)
}

fn check(bytes: &[u8]) {
    if let Some(items) = read(bytes) {
        assert!(matches!(items.last(), Some(Item::Record(Record::End(_)))));
        assert_eq!(read(&write(&items)), Some(items));
    }
}

/// Each directory above a position continues at a valid cookie, and skips exactly the entries before it.
fn check_position(stored: &[u64]) {
    for depth in 0..=stored.len().min(16) {
        let directory = &stored[..depth];
        let first = resumed_cookie(stored, directory).expect("it is unfinished");
        assert!(first > 0);
        for cookie in [1, 1.max(first - 1), first, first.saturating_add(1), u64::MAX] {
            assert_eq!(resumed_cookie(stored, &[directory, &[cookie]].concat()).is_none(), cookie < first);
        }
    }
}
