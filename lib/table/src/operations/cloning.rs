//! Copies a batch of names out of a snapshot, each with its inode (decision 28).

use crate::level::CLONING_LEVEL;
use crate::records::{Body, Inode, NameProbe, Part, Run};
use crate::state::{PAGE, STEPS_MAX, weight};
use crate::{Denial, Fault, Outcome, Table};
use bytes::Bytes;
use holdfast_common::{AclKind, InodeFlags, InodeId, SessionId};
use holdfast_proto::RECORD_XATTR;
use holdfast_proto::classes::Preference;
use holdfast_proto::effects::{Effect, Use};
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{Code, Commit, CreateNode, Kind, MutateResponse, NameRefusal};
use holdfast_proto::snapshots::tag_of;
use holdfast_proto::volume::NameCopies;

/// Extents and extended attributes that one entry copies.
const RECORDS_MAX: usize = 2048;

/// An inode of a snapshot, with all that its copy gets.
struct Original {
    id: InodeId,
    inode: Inode,
    runs: Vec<(u64, Run)>,
    xattrs: Vec<(Bytes, Bytes)>,
}

impl Table {
    /// Each name is copied whole, or not at all. Its creation is an ordinary one, so modes, flags, quotas and the feed apply to it.
    pub(super) fn copy_names(&mut self, op: &NameCopies, session: SessionId, now_ns: i64) -> Outcome<MutateResponse> {
        let (from, to) = (InodeId(op.from), InodeId(op.to));
        if self.feature_level() < CLONING_LEVEL || op.names.len() > NameCopies::NAMES_MAX || tag_of(from) == 0 {
            return Err(Code::Invalid.into());
        }
        // A snapshot holds no data outside its directory.
        self.view().entrance_of(from).ok_or(Code::Stale)?;
        // The permissions of older versions follow rules of their own.
        if self.scratch.any_store.is_some_and(|store| self.namespace.ancestry().is_within(to, store)) {
            return Err(Code::NotSupported.into());
        }
        let (mut records_left, mut response) = (RECORDS_MAX, MutateResponse::default());
        for (index, name) in (0..).zip(&op.names) {
            let original = self.original(from, name, op.copies_records, &mut records_left);
            let denial = match original.and_then(|it| self.copy_inode(it, (to, name), session, now_ns)) {
                Ok(bytes) => {
                    response.covered_bytes = response.covered_bytes.saturating_add(bytes);
                    continue;
                }
                Err(Fault::Refused(code)) => Denial::of(code),
                Err(Fault::Denied(denial)) => denial,
                Err(broken) => return Err(broken),
            };
            response.refusals.push(NameRefusal { index, code: denial.code.into(), reason: denial.reason.into() });
        }
        Ok(response)
    }

    /// Reads an inode, and checks that its copy can be completed.
    fn original(&self, from: InodeId, name: &[u8], copies_records: bool, left: &mut usize) -> Outcome<Original> {
        let view = self.view();
        let id = view.dentry(from, name).ok_or(Code::NotFound)?.inode;
        let inode = view.inode(id)?;
        let record = view.value(id, Part::Xattr, RECORD_XATTR);
        let is_plain = record.is_none() || (copies_records && view.stored_record(id).lock.is_none());
        if inode.is_directory() || inode.nlink > 1 || !is_plain || *left == 0 {
            return Err(Code::NotSupported.into());
        }
        let size_bytes = if inode.kind == Kind::File { inode.size_bytes } else { 0 };
        let (runs, reached) = match size_bytes {
            0 => (Vec::new(), 0),
            _ => self.visible_runs(id, (0, size_bytes), *left, STEPS_MAX / NameCopies::NAMES_MAX),
        };
        let keys = Vec::from_iter(view.listed_xattrs(id).take(*left + 1));
        let count = runs.len() + keys.len();
        let fits = count <= *left && reached >= size_bytes;
        // Reading them was work too.
        *left = left.saturating_sub(count);
        if !fits {
            return Err(Code::NotSupported.into());
        }
        let runs = runs.into_iter().map(|(offset, run)| run.part(offset, 0, size_bytes));
        let mut original = Original { id, inode, runs: runs.collect::<Result<_, _>>()?, xattrs: Vec::new() };
        for key in keys {
            original.xattrs.push((Bytes::copy_from_slice(key.name()), view.get_xattr(id, key.name())?));
        }
        original.xattrs.extend(record.map(|value| (RECORD_XATTR.into(), value)));
        self.check_room(&original.runs).map(|()| original)
    }

    fn check_room(&self, runs: &[(u64, Run)]) -> Outcome<()> {
        let inline_bytes: u64 = runs.iter().filter_map(|(_, run)| self.chunks.inline_of(run.chunk)).map(weight).sum();
        if inline_bytes > self.chunks.inline_room_bytes() {
            return Err(Code::NotSupported.into());
        }
        // A page that two extents share counts twice here. The sender's own copy is then judged exactly.
        let pages = runs.iter().map(|(offset, run)| run.end(*offset).div_ceil(PAGE) - offset / PAGE).sum();
        let fits = self.scratch.ignores_quotas || self.fits_quota(self.sessions.reservations().total_bytes(), pages);
        if fits { Ok(()) } else { Err(Code::Quota.into()) }
    }

    /// Only the creation can be refused. Returns the bytes that the copy shares.
    fn copy_inode(
        &mut self,
        Original { id, inode: wanted, runs, xattrs }: Original,
        (parent, name): (InodeId, &Bytes),
        session: SessionId,
        now_ns: i64,
    ) -> Outcome<u64> {
        let Inode { kind, mode, uid, gid, rdev, .. } = wanted;
        let target =
            if let Body::Symlink(target) = &wanted.body { Bytes::copy_from_slice(target) } else { Bytes::new() };
        let node = CreateNode { parent: parent.0, name: name.clone(), kind: kind.into(), ..CreateNode::default() };
        let (create, copy) =
            (Op::Create(CreateNode { mode, uid, gid, rdev, target, exclusive: true, ..node }), self.next_inode());
        let created = self.dispatch(&create, &create.effects(), session, now_ns)?;
        if created.attr.is_some_and(|it| it.flags & InodeFlags::ACCESS_ACL.bits() != 0) {
            self.namespace.take_xattr(&mut self.snapshots, copy, AclKind::Access.xattr());
        }
        for (name, value) in xattrs {
            self.namespace.put_xattr(&mut self.snapshots, NameProbe::new(copy, &name)?.to_key(), value);
        }
        let mut preference = Preference::of(wanted.flags.bits());
        if self.storage().class(preference.class).is_none() {
            preference.class = 0;
        }
        let kept = InodeFlags::ACCESS_ACL | InodeFlags::PROTECTION;
        let mut inode = self.known_mut(copy)?;
        // Before the content, so that shared data is not rewritten.
        inode.flags = (inode.flags - kept - InodeFlags::STORAGE) | (wanted.flags & kept) | preference.flags();
        (inode.mode, inode.gid, inode.atime_ns, inode.mtime_ns) = (mode, gid, wanted.atime_ns, wanted.mtime_ns);
        // An S3 record names the data version that it describes.
        (inode.size_bytes, inode.data_version) = (wanted.size_bytes, wanted.data_version);
        drop(inode);
        let shared_bytes = wanted.size_bytes.min(wanted.mapped_pages * PAGE);
        if !runs.is_empty() {
            self.share_runs(id, copy, runs)?;
        }
        if kind == Kind::File {
            let close = Op::Commit(Commit { closed: vec![copy.0], ..Commit::default() });
            let write = Effect::Inode(copy.0, Use::Size { bytes: wanted.size_bytes, sets_owner: false });
            self.feed(&close, &[write], &created, session, now_ns);
        }
        Ok(shared_bytes)
    }
}
