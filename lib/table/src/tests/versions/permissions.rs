//! A version that returns into a new directory is no more accessible than it was.

use super::*;

/// An ACL of the mode 0755, in which the user 7 has these permissions.
fn set_acl(inode: u64, rights: u8) -> Op {
    let entries = [(1, 7), (2, rights), (4, 5), (16, 5), (32, 5)].map(|(tag, bits)| [tag, 0, bits, 0, 7, 0, 0, 0]);
    let value = [&[2, 0, 0, 0], entries.as_flattened()].concat().into();
    Op::SetAcl(meta::SetAcl { inode, value, ..Default::default() })
}

/// Each makes `d/k` the oldest version of its key, and leaves it no other name.
pub(super) const RETIREMENTS: [fn(&mut Bucket); 5] = [
    |it| it.ok(unlink(it.directory, "k")),
    |it| _ = it.supersede(),
    |it| {
        it.fragment();
        it.ok(unlink(it.directory, "k"));
    },
    |it| {
        it.fragment();
        it.ok(Op::Rename(moving(it.directory, "k", it.directory, "moved")));
        it.ok(unlink(it.directory, "moved"));
    },
    |it| {
        it.ok(link(it.file, it.directory, "second"));
        it.supersede();
        assert_eq!(it.fixture.attr(it.file).mode, 0o644);
        it.ok(unlink(it.directory, "second"));
    },
];

#[test]
fn a_version_is_as_private_as_its_directory_was() {
    let cases: [(Harm, u32); 5] = [
        (|it| chmod(it.directory, 0o711), 0o644),
        (|it| chmod(it.directory, 0o750), 0o640),
        (|it| chmod(it.directory, 0o700), 0o600),
        (|it| set_acl(it.directory, 7), 0o644),
        (|it| set_acl(it.directory, 0), 0o600),
    ];
    for (index, retire) in RETIREMENTS.into_iter().enumerate() {
        for (restrict, kept_mode) in cases {
            let mut bucket = Bucket::versioned();
            let op = restrict(&mut bucket);
            bucket.ok(op);
            retire(&mut bucket);
            assert_eq!(bucket.fixture.attr(bucket.history("d/k").pop().unwrap().0).mode, kept_mode, "{index}");
        }
    }
}

#[test]
fn a_named_user_outside_the_group_of_the_directory_gains_nothing() {
    let mut bucket = Bucket::versioned();
    bucket.ok(chmod(bucket.directory, 0o750));
    bucket.ok(set_acl(bucket.file, 4));
    bucket.ok(unlink(bucket.directory, "k"));
    assert_eq!(bucket.fixture.attr(bucket.history("d/k")[1].0).mode, 0o700);
}

#[test]
fn a_version_with_another_name_is_narrowed_only_if_it_returns_to_a_public_place() {
    for (is_public, mode) in [(false, 0o644), (true, 0o600)] {
        let mut bucket = Bucket::versioned();
        bucket.ok(chmod(bucket.directory, 0o700));
        bucket.ok(link(bucket.file, bucket.directory, "second"));
        let (history, parent) = (bucket.supersede(), if is_public { ROOT } else { bucket.directory });
        bucket.fixture.ok(by_gateway(step::Change::Rename(moving(history, "f", parent, "k"))));
        assert_eq!(bucket.fixture.attr(bucket.file).mode, mode);
    }
}

#[test]
fn the_trash_returns_the_whole_mode_except_into_a_public_directory_that_was_made_for_it() {
    let removals: [fn(&mut Bucket); 2] = [RETIREMENTS[2], |it| {
        let unlink = meta::Unlink { parent: it.directory, name: "k".into(), ..Default::default() };
        it.fixture.ok(by_gateway(step::Change::Unlink(unlink)));
    }];
    for remove in removals {
        for (directory_mode, is_implicit, mode) in [(0o755, false, 0o644), (0o700, true, 0o644), (0o755, true, 0o600)] {
            let mut bucket = Bucket::versioned();
            bucket.enable_trash();
            bucket.ok(chmod(bucket.directory, 0o700));
            remove(&mut bucket);
            bucket.ok(chmod(bucket.directory, directory_mode));
            bucket.record(bucket.directory, &Record { is_implicit, ..Record::default() });
            bucket.finish(bucket.restoring(bucket.directory));
            assert_eq!(bucket.fixture.attr(bucket.file).mode, mode);
            assert!(bucket.history("d/k").last().is_none_or(|it| bucket.fixture.attr(it.0).mode == 0o600));
        }
    }
}

#[test]
fn a_version_from_before_the_upgrade_is_private_if_it_returns_into_a_new_directory() {
    for (is_replaced, mode) in [(false, 0o644), (true, 0o600)] {
        let mut bucket = Bucket::new(24, Versioning::Enabled);
        let (history, mut parent) = (bucket.supersede(), bucket.directory);
        bucket.fixture.lead(Op::RaiseFeatureLevel(meta::RaiseFeatureLevel { level: FEATURE_LEVEL }));
        if is_replaced {
            bucket.ok(Op::Rename(moving(ROOT, "d", ROOT, "former")));
            parent = bucket.fixture.create(ROOT, b"d", Kind::Directory);
            bucket.ok(chmod(parent, 0o755));
        }
        bucket.fixture.ok(by_gateway(step::Change::Rename(moving(history, "f", parent, "k"))));
        assert_eq!(bucket.fixture.attr(bucket.file).mode, mode);
    }
}

#[test]
fn an_imported_version_is_as_private_as_the_directory_of_its_key() {
    for (directory_mode, mode) in [(0o755, 0o644), (0o750, 0o640), (0o700, 0o600)] {
        let mut bucket = Bucket::versioned();
        bucket.ok(chmod(bucket.directory, directory_mode));
        let (history, inode) = (bucket.supersede(), bucket.fixture.table.next_inode().0);
        let (parent, kind) = (bucket.directory, Kind::File.into());
        let gid = bucket.fixture.attr(parent).gid;
        let staged = meta::CreateNode { parent, kind, gid, mode: 0o644, unnamed: true, ..Default::default() };
        bucket.fixture.ok(Op::Create(staged));
        bucket.fixture.ok(by_gateway(step::Change::Link(meta::Link { inode, parent: history, name: "e".into() })));
        assert_eq!(bucket.fixture.attr(inode).mode, mode);
    }
}
