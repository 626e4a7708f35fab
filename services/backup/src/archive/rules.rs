//! Which records are valid, and in which order. Anybody can compute checksums, so they do not make an archive trustworthy. Pure.

use super::records::{Identity, Link, Node, Place, Record, STAGING, Start, VERSION};
use crate::error::{Error, Result, shown};
use holdfast_common::InodeFlags;
use holdfast_common::limits::{FILE_BYTES_MAX, NAME_BYTES_MAX};
use holdfast_proto::RECORD_XATTR;
use holdfast_proto::meta::Kind;
use holdfast_proto::volume::Span;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Outside,
    Detaching,
    Adding,
}

#[derive(Default)]
pub(super) struct Rules {
    stage: Stage,
    is_incremental: bool,
    latest: Option<Identity>,
}

fn require(holds: bool, fault: &'static str) -> Result<()> {
    if holds { Ok(()) } else { Err(Error::Invalid(fault)) }
}

fn check_path(path: &[u8]) -> Result<()> {
    let is_name = |name: &[u8]| !matches!(name, b"" | b"." | b"..") && name.len() <= NAME_BYTES_MAX;
    let names = || path.split(|byte| *byte == b'/');
    let is_plain = names().all(is_name) && !path.contains(&0) && names().next() != Some(STAGING);
    require(path.is_empty() || is_plain, "a path is malformed or leads outside the target").map_err(|it| it.at(path))
}

fn are_within(spans: &[Span], size_bytes: u64) -> bool {
    spans.iter().all(|it| it.start < it.end && it.end <= size_bytes) && spans.is_sorted_by(|a, b| a.end <= b.start)
}

fn check_node(node: &Node) -> Result<()> {
    let size_max = if node.kind() == Kind::File { FILE_BYTES_MAX } else { 0 };
    require(node.kind() != Kind::Unknown, "a file has an unknown type")?;
    require(node.size_bytes <= size_max, "a file is too large")?;
    let are_sound = are_within(&node.data, node.size_bytes) && are_within(&node.holes, node.size_bytes);
    require(are_sound, "the ranges of a file overlap or exceed its size")?;
    let is_update = node.kind() == Kind::File && !node.place.is_new();
    require(is_update || (!node.is_partial && node.holes.is_empty()), "a new file has changed ranges")?;
    let has_known_flags = InodeFlags::PROTECTION.contains(InodeFlags::from_bits_retain(node.protection));
    require(node.mode <= 0o7777 && has_known_flags, "a file has an unknown mode or flag")?;
    require(node.xattrs.iter().all(|it| it.name != RECORD_XATTR), "an extended attribute is reserved")
}

impl Start {
    /// The error for an incremental archive that does not follow its base.
    #[must_use]
    pub fn out_of_order(&self) -> Error {
        Error::OutOfOrder { name: shown(self.name.as_bytes()), base: shown(self.base_name.as_bytes()) }
    }
}

impl Rules {
    pub(super) fn is_within_archive(&self) -> bool {
        self.stage != Stage::Outside
    }

    pub(super) fn admit(&mut self, record: &Record) -> Result<()> {
        require(self.is_within_archive() != matches!(record, Record::Start(_)), "its first record is misplaced")?;
        self.stage = match record {
            Record::Start(start) => self.begin(start)?,
            Record::Detach(detach) => {
                require(self.stage == Stage::Detaching, "a removal is misplaced")?;
                self.check_place(&Place::in_base(detach.path.clone()))?;
                Stage::Detaching
            }
            Record::Node(node) => {
                self.check_place(&node.place)?;
                check_node(node)?;
                Stage::Adding
            }
            Record::Link(Link { place, source, .. }) => {
                self.check_place(place)?;
                self.check_place(source)?;
                require(place.is_new(), "a link has no name")?;
                Stage::Adding
            }
            Record::End(top) => {
                require(top.kind() == Kind::Directory && top.place == Place::default(), "it has no top directory")?;
                check_node(top)?;
                Stage::Outside
            }
        };
        Ok(())
    }

    fn begin(&mut self, start: &Start) -> Result<Stage> {
        if start.version != VERSION {
            return Err(Error::Version(start.version));
        }
        if self.latest.zip(start.base).is_some_and(|(latest, base)| latest != base) {
            return Err(start.out_of_order());
        }
        start.settings.quotas.iter().try_for_each(|it| check_path(&it.path))?;
        start.settings.schedules.iter().try_for_each(|it| check_path(&it.path))?;
        (self.latest, self.is_incremental) = (Some(start.identity), start.base.is_some());
        Ok(if self.is_incremental { Stage::Detaching } else { Stage::Adding })
    }

    fn check_place(&self, place: &Place) -> Result<()> {
        require(self.is_incremental || place.anchor.is_empty(), "a full backup refers to an earlier one")?;
        require(*place != Place::default(), "a path is empty")?;
        check_path(&place.path())
    }
}
