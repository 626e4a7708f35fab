//! No two versions of a key have the same ID.

use super::*;
use std::collections::BTreeSet;

impl Bucket {
    fn shown(&self, inode: u64) -> String {
        let entry = self.fixture.table.view().key_entry(InodeId(inode)).unwrap();
        if entry.is_modified { fingerprint(&self.fixture.attr(inode)) } else { Record::read(entry.record).version }
    }

    fn assert_unique(&self, key: &str, current: u64, case: &str) {
        let ids = Vec::from_iter(self.history(key).into_iter().map(|it| it.1.version).chain([self.shown(current)]));
        assert_eq!(BTreeSet::from_iter(&ids).len(), ids.len(), "{case}: {ids:?}");
    }
}

const AWAY: Harm = |it| Op::Rename(moving(it.directory, "k", ROOT, "away"));
const BACK: Harm = |it| Op::Rename(moving(ROOT, "away", it.directory, "k"));
const REMOVE: Harm = |it| unlink(it.directory, "k");

/// Adds newer versions to the key while the file is away.
fn bury(it: &mut Bucket) -> Op {
    for _ in 0..9 {
        it.ok(create(it.directory, b"k", Kind::File));
        it.ok(unlink(it.directory, "k"));
    }
    chmod(it.other, 0o600)
}

const JOURNEYS: [&[Harm]; 6] = [
    &[AWAY, BACK],
    &[AWAY, bury, BACK],
    &[
        AWAY,
        |it| create(it.directory, b"k", Kind::File),
        |it| Op::Rename(Rename { exchange: true, ..moving(it.directory, "k", ROOT, "away") }),
    ],
    &[|_| Op::Rename(moving(ROOT, "d", ROOT, "e")), |_| Op::Rename(moving(ROOT, "e", ROOT, "d"))],
    &[|it| link(it.file, ROOT, "away"), REMOVE, |it| link(it.file, it.directory, "k")],
    &[REMOVE, |it| it.restoring(it.directory)],
];

#[test]
fn no_file_brings_an_id_back_to_its_key() {
    for (index, journey) in JOURNEYS.into_iter().enumerate() {
        for traits in 0..8 {
            let [is_large, is_written, is_linked] = [1, 2, 4].map(|bit| traits & bit != 0);
            let (mut bucket, case) = (Bucket::versioned(), format!("journey {index}, traits {traits}"));
            bucket.enable_trash();
            if is_large {
                bucket.fragment();
            }
            if is_written {
                let op = bucket.writing(bucket.file, 0);
                bucket.finish(op);
            }
            if is_linked {
                bucket.ok(link(bucket.file, ROOT, "second"));
            }
            let (first, content) = (bucket.shown(bucket.file), bucket.content(bucket.file));
            for step in journey {
                let op = step(&mut bucket);
                bucket.finish(op);
            }
            bucket.assert_unique("d/k", bucket.file, &case);
            let original = bucket.history("d/k").into_iter().find(|it| it.1.version == first);
            assert_eq!(original.map(|it| bucket.content(it.0)), Some(content), "{case}");
        }
    }
}

#[test]
fn a_version_keeps_its_id_when_another_name_of_it_returns() {
    let mut bucket = Bucket::versioned();
    bucket.ok(link(bucket.file, ROOT, "second"));
    bucket.supersede();
    bucket.ok(link(bucket.file, bucket.directory, "k"));
    bucket.assert_unique("d/k", bucket.file, "link");
    assert_eq!(bucket.history("d/k")[0].1.version, "v");
}

#[test]
fn a_null_version_does_not_replace_another_under_that_id() {
    let mut bucket = Bucket::versioned();
    bucket.record(bucket.file, &Record { etag: "f".into(), ..Record::default() });
    bucket.ok(link(bucket.other, ROOT, "second"));
    bucket.ok(Op::Rename(moving(ROOT, "other", bucket.directory, "k")));
    bucket.assert_unique("d/k", bucket.other, "rename");
}

#[test]
fn a_link_leaves_an_id_that_its_key_does_not_have() {
    let mut bucket = Bucket::versioned();
    bucket.ok(unlink(ROOT, "other"));
    bucket.ok(link(bucket.file, ROOT, "other"));
    assert_eq!(bucket.shown(bucket.file), "v");
}

#[test]
fn an_object_that_returns_to_its_key_has_another_id() {
    let mut bucket = Bucket::versioned();
    bucket.ok(Op::Rename(moving(ROOT, "other", ROOT, "away")));
    bucket.ok(Op::Rename(moving(ROOT, "away", ROOT, "other")));
    assert_eq!(bucket.fixture.table.view().stored_record(InodeId(bucket.other)).etag, "e");
    bucket.assert_unique("other", bucket.other, "rename");
}
