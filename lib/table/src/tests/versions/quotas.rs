//! Older versions count against the volume, and against no user or group.

use super::permissions::RETIREMENTS;
use super::*;

const OWNERS: [(AccountKind, u64); 2] = [(AccountKind::User, 7), (AccountKind::Group, 8)];

impl Bucket {
    /// `d/k` is the only file of its owners.
    fn limited(level: u32) -> Self {
        let mut bucket = Self::new(level, Versioning::Enabled);
        bucket.ok(Op::SetAttr(SetAttr { inode: bucket.file, uid: Some(7), gid: Some(8), ..SetAttr::default() }));
        for (kind, id) in OWNERS {
            let account = Some(Account { kind: kind.into(), id });
            bucket.fixture.manage(Change::SetQuota(Quota { account, limit_inodes: 1, ..Quota::default() }));
        }
        bucket.fixture.settle();
        bucket
    }

    fn assert_charged(&self, used_bytes: u64, used_inodes: u64) {
        for quota in OWNERS.map(|(kind, id)| self.fixture.table.quotas.of(kind, id).unwrap()) {
            assert_eq!((quota.used_bytes, quota.used_inodes), (used_bytes, used_inodes));
        }
    }
}

#[test]
fn a_deletion_frees_the_quotas_of_the_owners_but_not_that_of_the_volume() {
    for retire in RETIREMENTS {
        let mut bucket = Bucket::limited(FEATURE_LEVEL);
        retire(&mut bucket);
        bucket.fixture.settle();
        bucket.assert_charged(0, 0);
        let kept = bucket.fixture.attr(bucket.history("d/k").pop().unwrap().0);
        assert_eq!((kept.uid, kept.gid), (7, 8));
        assert!(
            bucket.fixture.table.stat_fs().used_bytes
                >= kept.mapped_bytes + bucket.fixture.attr(bucket.other).mapped_bytes
        );
    }
}

#[test]
fn an_edit_is_charged_once() {
    let mut bucket = Bucket::limited(FEATURE_LEVEL);
    bucket.write(bucket.file, 0);
    bucket.assert_charged(4096, 1);
}

#[test]
fn a_version_counts_again_when_it_returns_or_is_written_through_a_descriptor() {
    let ways: [fn(&mut Bucket, u64); 2] = [
        |it, history| _ = it.fixture.ok(by_gateway(step::Change::Rename(moving(history, "f", ROOT, "k")))),
        |it, _| it.write(it.file, 0),
    ];
    for way in ways {
        let mut bucket = Bucket::limited(FEATURE_LEVEL);
        let history = bucket.supersede();
        bucket.assert_charged(0, 0);
        way(&mut bucket, history);
        bucket.assert_charged(4096, 1);
    }
}

#[test]
fn a_history_is_freed_when_it_joins_the_bucket_and_an_upload_is_not() {
    for (place, inodes) in [(b"versions".as_slice(), 0), (b"parts", 1)] {
        let mut bucket = Bucket::limited(FEATURE_LEVEL);
        let index = bucket.fixture.create(bucket.store, place, Kind::Directory);
        let command = bucket.fixture.next_command(by_gateway(step::Change::Rename(moving(ROOT, "d", index, "d"))));
        assert_eq!(bucket.fixture.table.apply(&command).unwrap().code(), Code::Ok);
        bucket.assert_charged(inodes * 4096, inodes);
    }
}

#[test]
fn a_version_is_charged_and_keeps_its_mode_below_the_level() {
    let mut bucket = Bucket::limited(24);
    bucket.ok(chmod(bucket.directory, 0o700));
    bucket.supersede();
    bucket.assert_charged(4096, 1);
    assert_eq!(bucket.fixture.attr(bucket.file).mode, 0o644);
}
