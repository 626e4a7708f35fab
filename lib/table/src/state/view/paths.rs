//! The paths of an inode, from the volume's root or from the directory of its snapshot.

use super::View;
use crate::level::{LIMITS_LEVEL, REPLICA_LEVEL};
use crate::records::{Item, Link, Part};
use bytes::Bytes;
use holdfast_common::InodeId;
use holdfast_proto::snapshots::{INDEX_TAG, live, tag_of, tagged};
use holdfast_proto::volume::Snapshot;

/// The trash and the feed store no longer path.
pub(crate) const PATH_BYTES_MAX: usize = holdfast_proto::volume::Trashed::PATH_BYTES_MAX;

impl<'a> View<'a> {
    pub(crate) fn links_from(self, inode: InodeId, from: Link) -> Box<dyn Iterator<Item = Link> + 'a> {
        if tag_of(inode) == 0 {
            return Box::new(self.namespace.ancestry().links(inode, from));
        }
        let keys = self
            .items(inode, Part::Link, &Item::link_key((live(from.0), from.1)))
            .filter_map(|(key, value)| value.and(Some(key)));
        Box::new(keys.map(move |key| (tagged(tag_of(inode), InodeId(Item::number(&key, 0))), Item::number(&key, 1))))
    }

    pub(crate) fn is_top(self, inode: InodeId) -> bool {
        inode == InodeId::ROOT
            || (tag_of(inode) != 0 && self.snapshots.snapshot_of(inode).is_some_and(|it| it.root() == inode))
    }

    /// `None` if the name is outside its snapshot's directory.
    pub(crate) fn path_through(self, link: Link) -> Option<Bytes> {
        self.path_end(link, usize::MAX)
    }

    /// Of a path beyond `max_bytes`, only an end that is beyond it too. That begins with a slash, unlike a whole path.
    fn path_end(self, mut link: Link, max_bytes: usize) -> Option<Bytes> {
        let (mut names, mut bytes) = (Vec::new(), 0);
        // The bound guards against a cycle in a damaged table.
        while names.len() <= self.namespace.inodes().len() + self.snapshots.versions().bytes() {
            let name = match tag_of(link.0) {
                0 => Bytes::copy_from_slice(self.namespace.cookies().get(&link)?.name()),
                _ => self.value(link.0, Part::Cookie, &link.1.to_be_bytes())?,
            };
            bytes += names.push_mut(name).len() + 1;
            let is_top = self.is_top(link.0);
            if is_top || bytes > max_bytes {
                names.extend((!is_top).then(Bytes::new));
                names.reverse();
                return Some(names.join(&b'/').into());
            }
            link = self.links_from(link.0, Link::default()).next()?;
        }
        None
    }

    /// One of its paths.
    pub(crate) fn path_of(self, inode: InodeId) -> Option<Bytes> {
        self.path_within(inode, usize::MAX)
    }

    /// The same for the trash and the feed. It stops beyond [`PATH_BYTES_MAX`], so that a deep tree cannot stall the table.
    pub(crate) fn recorded_path(self, inode: InodeId) -> Option<Bytes> {
        self.path_within(inode, if self.volume.feature_level() >= LIMITS_LEVEL { PATH_BYTES_MAX } else { usize::MAX })
    }

    fn path_within(self, inode: InodeId, max_bytes: usize) -> Option<Bytes> {
        self.is_top(inode)
            .then(Bytes::new)
            .or_else(|| self.links_from(inode, Link::default()).find_map(|link| self.path_end(link, max_bytes)))
    }

    pub(crate) fn path_in(self, directory: u64, name: &[u8]) -> Option<Bytes> {
        Some(joined(&self.path_of(InodeId(directory))?, name))
    }

    pub(crate) fn recorded_path_in(self, directory: u64, name: &[u8]) -> Option<Bytes> {
        Some(joined(&self.recorded_path(InodeId(directory))?, name))
    }

    /// The path from the volume's root to the file of a past extent, in the latest snapshot that shows it.
    pub(crate) fn path_of_past(self, layer: InodeId) -> Option<Bytes> {
        let keeper = self.snapshots.id_of(layer)?;
        let until = |id: u64| self.snapshots.latest_with(live(layer), id);
        let older = std::iter::successors(until(keeper), |id| until(id - 1));
        let mut snapshots = older.filter_map(|id| self.snapshots.get(id));
        snapshots.find_map(|it| Some(joined(&self.path_of_snapshot(it)?, &self.path_of(tagged(it.id, layer))?)))
    }

    /// The path from the volume's root to a snapshot's top directory.
    pub(crate) fn path_of_snapshot(self, snapshot: &Snapshot) -> Option<Bytes> {
        let names = [holdfast_proto::snapshots::DIRECTORY_NAME, snapshot.name.as_bytes()].join(&b'/');
        match snapshot.is_detached() {
            true => Some(joined(&snapshot.former_path, &names)),
            false => self.path_in(snapshot.directory, &names),
        }
    }

    /// The live directory through whose `.snapshots` a tagged inode can be reached.
    pub(crate) fn entrance_of(self, inode: InodeId) -> Option<InodeId> {
        if tag_of(inode) == INDEX_TAG {
            return Some(live(inode));
        }
        self.path_of(inode).and(self.snapshots.snapshot_of(inode)).map(|snapshot| InodeId(snapshot.directory))
    }

    /// Whether an inode is in a snapshot that this volume has shown as a replica, at or below the directory with this birth time.
    pub(crate) fn was_shown_within(self, inode: InodeId, directory: InodeId, btime_ns: i64) -> bool {
        let was_shown = (self.volume.policy().replica.as_ref().zip(self.snapshots.snapshot_of(inode)))
            .is_some_and(|(replica, it)| it.id <= replica.shown && it.is_for_replication());
        let top = tagged(tag_of(inode), directory);
        let parents = |below: InodeId| self.links_from(below, Link::default()).map(|(parent, _)| parent);
        // The bound guards against a cycle in a damaged table.
        let depth_max = self.namespace.inodes().len() + self.snapshots.versions().bytes();
        let leads_to_top =
            |first| std::iter::successors(Some(first), |it| parents(*it).next()).take(depth_max).any(|it| it == top);
        was_shown
            && self.volume.feature_level() >= REPLICA_LEVEL
            && self.directory(top).is_ok_and(|it| it.btime_ns == btime_ns)
            && (inode == top || parents(inode).any(leads_to_top))
    }
}

fn joined(above: &[u8], name: &[u8]) -> Bytes {
    [above, if above.is_empty() { b"" } else { b"/" }, name].concat().into()
}

/// Whether it belongs to an unfinished S3 upload, which is neither protected nor reported.
pub(crate) fn is_upload(path: &[u8]) -> bool {
    path.starts_with(b".s3/uploads/") || path.starts_with(b".s3/parts/")
}

pub(crate) fn absolute(path: Bytes) -> Bytes {
    [b"/", &path[..]].concat().into()
}
