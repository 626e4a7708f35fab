//! The records that one user of a mount may see and restore (decision 27).
//!
//! An entry is located by its chain of directories, live or deleted. Its stored path may lead to other directories by now.

use crate::guards::access::{SEARCH, WRITE};
use crate::level::TRASH_LEVEL;
use crate::records::Link;
use crate::state::{PATH_BYTES_MAX, Quotas, Trash, View};
use crate::{Denial, Table};
use bytes::Bytes;
use holdfast_common::{AclKind, InodeId};
use holdfast_proto::Wire as _;
use holdfast_proto::meta::Code;
use holdfast_proto::snapshots::DIRECTORY_NAME;
use holdfast_proto::volume::query::Subject;
use holdfast_proto::volume::{AccountKind, Inspection, Policy, Report, Requester, Restore, Snapshot, Summary, Trashed};
use std::collections::BTreeSet;

/// With one more entry, a page still fits into an ioctl.
const PAGE_BYTES_MAX: usize = 10 << 10;
/// Entries and directories that one page looks at.
const PAGE_STEPS_MAX: usize = 16 << 10;

fn last_name(path: &Bytes) -> Bytes {
    path.slice(path.iter().rposition(|byte| *byte == b'/').map_or(0, |slash| slash + 1)..)
}

/// The tree below a requester's top directory.
struct Reach<'a> {
    view: View<'a>,
    trash: &'a Trash,
    quotas: &'a Quotas,
    by: &'a Requester,
    steps: usize,
}

impl Reach<'_> {
    /// The names from a directory up to the top, if the user may search every directory on the way.
    fn names_above(&mut self, mut directory: InodeId) -> Option<Vec<Bytes>> {
        let (view, mut names, mut length) = (self.view, Vec::new(), 0);
        while length <= PATH_BYTES_MAX && view.permits(self.by, directory, SEARCH) {
            if directory.0 == self.by.top {
                return Some(names);
            }
            let (parent, name) = match view.namespace.ancestry().links(directory, Link::default()).next() {
                Some(link) => (link.0, Bytes::copy_from_slice(view.namespace.cookies().get(&link)?.name())),
                None => self.latest_entry(directory).map(|it| (InodeId(it.parent), last_name(&it.path)))?,
            };
            (directory, length) = (parent, length + name.len() + 1);
            names.push(name);
            self.steps += 1;
        }
        None
    }

    fn latest_entry(&self, inode: InodeId) -> Option<Trashed> {
        self.trash.get(self.trash.latest_of(inode)?)
    }

    /// The path of an entry from the top, if it is the user's.
    fn path_of(&mut self, entry: &Trashed) -> Option<Bytes> {
        self.steps += 1;
        let id = InodeId(entry.inode);
        let inode = self.view.namespace.inodes().get(&id).filter(|it| it.uid == self.by.uid)?;
        let mut names = self.names_above(InodeId(entry.parent))?;
        // A file that lived on under another name may have received data that was never below the top.
        let has_stayed = if inode.nlink > 0 {
            self.view.namespace.ancestry().is_within(id, InodeId(self.by.top))
        } else {
            let last_parent = self.latest_entry(id)?.parent;
            last_parent == entry.parent || self.names_above(InodeId(last_parent)).is_some()
        };
        names.reverse();
        names.push(last_name(&entry.path));
        has_stayed.then(|| names.join(&b'/').into())
    }

    fn page(&mut self, from: u64) -> Report {
        let (view, mut report, mut bytes) = (self.view, Report::default(), 0);
        for trashed in self.trash.entries_from(from) {
            if bytes > PAGE_BYTES_MAX || self.steps > PAGE_STEPS_MAX {
                report.next = Some(Bytes::copy_from_slice(&trashed.id.to_be_bytes()));
                break;
            }
            let Some(path) = self.path_of(&trashed) else { continue };
            let entry = view.trash_entry(Trashed { path, payer: Bytes::new(), ..trashed });
            // Its tag and length take up to three bytes.
            bytes += entry.as_ref().map_or(0, |it| it.encoded_len() + 3);
            report.trash.extend(entry);
        }
        report
    }

    /// A page of the quotas that limit the user in a directory.
    fn quotas(&mut self, directory: InodeId, from: u64) -> Option<Report> {
        self.names_above(directory)?;
        let (view, by, mut report) = (self.view, self.by, Report::default());
        let directories = view.namespace.ancestry().scopes_above(directory).map(|it| (AccountKind::Directory, it.0));
        let groups = by.gids.iter().map(|gid| (AccountKind::Group, u64::from(*gid)));
        let accounts: BTreeSet<_> = directories.chain(groups).chain([(AccountKind::User, by.uid.into())]).collect();
        for (index, (kind, id)) in (0_u64..).zip(accounts).skip_while(|(index, _)| *index < from) {
            let Some(quota) = self.quotas.of(kind, id) else { continue };
            if report.encoded_len() > PAGE_BYTES_MAX || self.steps > PAGE_STEPS_MAX {
                report.next = Some(Bytes::copy_from_slice(&index.to_be_bytes()));
                break;
            }
            let place = if kind == AccountKind::Directory { id } else { by.top };
            let Some(mut names) = self.names_above(InodeId(place)) else { continue };
            names.reverse();
            report.paths.push(names.join(&b'/').into());
            report.quotas.push(quota);
        }
        Some(report)
    }

    /// A page of the snapshots that the user can enter from a directory.
    fn snapshots(&mut self, directory: InodeId, from: u64) -> Option<Report> {
        self.names_above(directory)?;
        let (mut report, mut bytes) = (Report::default(), 0);
        for Snapshot { id, name, created_ns, .. } in self.view.entrance(directory).listed_from(from) {
            if bytes > PAGE_BYTES_MAX {
                report.next = Some(Bytes::copy_from_slice(&id.to_be_bytes()));
                break;
            }
            let shown = Snapshot { id: *id, name: name.clone(), created_ns: *created_ns, ..Snapshot::default() };
            bytes += report.snapshots.push_mut(shown).encoded_len() + 3;
        }
        Some(report)
    }

    fn inspect(&mut self, id: InodeId) -> Option<Inspection> {
        let inode = self.view.namespace.inodes().get(&id)?;
        let is_directory = inode.is_directory();
        let acl = if is_directory {
            self.names_above(id)?;
            self.view.get_xattr(id, AclKind::Access.xattr()).unwrap_or_default()
        } else {
            let entry = self.latest_entry(id)?;
            self.path_of(&entry).map(|_| Bytes::new())?
        };
        let (uid, gid, mode) = (inode.uid, inode.gid, inode.mode);
        Some(Inspection { is_directory, uid, gid, mode, acl, btime_ns: inode.btime_ns, mtime_ns: inode.mtime_ns })
    }
}

impl Table {
    pub(super) fn personal_query(&self, by: &Requester, subject: Subject, from: u64) -> Result<Report, Code> {
        if self.feature_level() < TRASH_LEVEL {
            return Err(Code::NotSupported);
        }
        let (mut reach, mut report) = (self.reach(by), Report::default());
        match subject {
            Subject::OwnSummary(_) => {
                let top = self.view().live_directory(by.top).map_err(|denial| denial.code)?;
                let policy = Some(Policy { trash_s: self.policy().trash_s, ..Policy::default() });
                report.summary = Some(Summary { policy, purged_ns: self.volume.purged_ns, ..Summary::default() });
                report.paths.extend(self.view().path_of(top));
                report.spare_bytes = self.spare_bytes();
            }
            Subject::OwnTrash(_) => report = reach.page(from),
            Subject::OwnQuotas(inode) => report = reach.quotas(InodeId(inode), from).ok_or(Code::Stale)?,
            Subject::OwnSnapshots(inode) => report = reach.snapshots(InodeId(inode), from).ok_or(Code::Stale)?,
            Subject::Inspect(inode) => report.inspection = Some(reach.inspect(InodeId(inode)).ok_or(Code::Stale)?),
            _ => return Err(Code::Invalid),
        }
        Ok(report)
    }

    /// An entry that the user cannot list does not exist for them.
    pub(crate) fn check_own_restore(&self, by: &Requester, op: &Restore) -> Result<(), Denial> {
        let (mut reach, parent) = (self.reach(by), InodeId(op.parent));
        self.trash.get(op.id).and_then(|entry| reach.path_of(&entry)).ok_or(Code::NotFound)?;
        if reach.names_above(parent).is_none() || !self.view().permits(by, parent, WRITE | SEARCH) {
            return Err(Denial::new(Code::NotPermitted, "the user cannot write to the directory"));
        }
        let hides_snapshots = op.name == DIRECTORY_NAME && self.lookup(parent, &op.name).is_ok();
        if hides_snapshots { Err(Code::Exists.into()) } else { Ok(()) }
    }

    fn reach<'a>(&'a self, by: &'a Requester) -> Reach<'a> {
        Reach { view: self.view(), trash: &self.trash, quotas: &self.quotas, by, steps: 0 }
    }
}
