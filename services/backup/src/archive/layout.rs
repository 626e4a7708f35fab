//! How a record appears to tar: its headers, and the placement of a file's data. Pure.
//!
//! The record itself is a pax comment, the one keyword that GNU tar ignores without a warning.

use super::checksum::BLANK;
use super::records::{Node, Record};
use holdfast_common::AclKind;
use holdfast_proto::meta::Kind;
use holdfast_proto::volume::Span;
use std::io;
use std::ops::Range;
use tar::{Builder, EntryType, Header};

pub(super) const BLOCK: usize = 512;
pub(super) const BLOCK_BYTES: u64 = BLOCK as u64;
pub(super) const TRAILER: [u8; 2 * BLOCK] = [0; 2 * BLOCK];
/// The name of every extended header, and thus the first bytes of an archive.
pub(super) const MAGIC: &[u8] = b"holdfast-backup";
/// The longest extended header. The longest list of ranges takes 8 MiB.
pub(super) const EXTENDED_BYTES_MAX: u64 = 64 << 20;
/// Keeps tar from overwriting files with their changed parts.
const INCREMENTAL_PREFIX: &[u8] = b"./holdfast-incremental/";
/// Marks a member that has only the changed ranges of its file.
const RANGES_SUFFIX: &[u8] = b".holdfast-ranges";
/// The limits of the fields of a ustar header.
const NAME_BYTES_MAX: usize = 100;
const ID_MAX: u32 = 0o7_777_777;
const NUMBER_MAX: u64 = 0o77_777_777_777;
const SECOND_NS: u64 = 1_000_000_000;

/// The zeros that complete a block.
pub(super) fn padding(bytes: u64) -> u64 {
    bytes.wrapping_neg() % BLOCK_BYTES
}

/// The zeros between two ranges of a file: GNU tar requires that a sparse file is stored in whole blocks.
pub(super) fn gap(end: u64, next_start: u64) -> u64 {
    (next_start - end).min(padding(end) + next_start % BLOCK_BYTES)
}

/// The parts of a file that are stored. Invalid ranges, which only the fuzz target writes, must not cause a panic.
fn regions(node: &Node) -> Vec<Span> {
    let mut regions: Vec<Span> = Vec::new();
    for span in &node.data {
        let start = span.start - span.start % BLOCK_BYTES;
        let start = regions.pop_if(|last| last.end >= start).map_or(start, |last| last.start);
        regions.push(Span { start, end: node.size_bytes.min(span.end.saturating_add(padding(span.end))).max(start) });
    }
    regions
}

fn total_bytes(regions: &[Span]) -> u64 {
    regions.iter().map(|it| it.end - it.start).fold(0, u64::saturating_add)
}

/// The blocks that precede the data, in GNU's sparse format 1.0. Empty if the whole file is stored.
pub(super) fn sparse_map(node: &Node) -> Vec<u8> {
    let mut regions = regions(node);
    if total_bytes(&regions) == node.size_bytes {
        return Vec::new();
    }
    regions.push(Span { start: node.size_bytes, end: node.size_bytes });
    let mut map = format!("{}\n", regions.len()).into_bytes();
    for Span { start, end } in regions {
        map.extend_from_slice(format!("{start}\n{}\n", end - start).as_bytes());
    }
    map.resize(map.len().next_multiple_of(BLOCK), 0);
    map
}

/// Where the headers have their checksum: at the start of the first value.
pub(super) fn checksum_range(headers: &[u8]) -> Option<Range<usize>> {
    let start = BLOCK + headers.get(BLOCK..)?.iter().position(|byte| *byte == b'=')? + 1;
    Some(start..start + BLANK.len()).filter(|range| range.end <= headers.len())
}

/// All header blocks of a record, with a blank checksum.
///
/// A record that tar cannot extract appears as the directory `top`, because bsdtar refuses two global headers in a row.
pub(super) fn headers(record: &Record, is_incremental: bool, top: &Node) -> io::Result<Vec<u8>> {
    let prefix: &[u8] = if is_incremental { INCREMENTAL_PREFIX } else { b"./" };
    let (path, mut keywords) = ([prefix, &record.path()[..]].concat(), Keywords::default());
    let encoded = base64_simd::STANDARD.encode_to_string(record.to_bytes());
    keywords.add("comment", [&BLANK[..], encoded.as_bytes()].concat());
    let mut member = match record {
        Record::Node(node) | Record::End(node) => node_header(node, &path, &mut keywords)?,
        Record::Link(link) if !is_incremental && link.kind() != Kind::Socket => {
            let (mut header, source) = (blank(EntryType::Link), [prefix, &link.source.path()[..]].concat());
            keywords.set_name("path", &mut header.as_old_mut().name, &path);
            keywords.set_name("linkpath", &mut header.as_old_mut().linkname, &source);
            if let Some(node) = &link.attributes {
                set_attributes(node, &mut header, &mut keywords);
            }
            Some(header)
        }
        Record::Start(_) | Record::Detach(_) | Record::Link(_) => None,
    };
    if member.is_none() && !matches!(record, Record::Start(_)) {
        member = node_header(top, prefix, &mut keywords)?;
    }
    let mut bytes = keywords.encode(if member.is_some() { EntryType::XHeader } else { EntryType::XGlobalHeader })?;
    if let Some(mut header) = member {
        header.set_cksum();
        bytes.extend_from_slice(header.as_bytes());
    }
    Ok(bytes)
}

fn blank(kind: EntryType) -> Header {
    let mut header = Header::new_ustar();
    header.set_entry_type(kind);
    header.set_mode(0o600);
    header.set_uid(0);
    header.set_gid(0);
    header.set_size(0);
    header
}

fn node_header(node: &Node, path: &[u8], keywords: &mut Keywords) -> io::Result<Option<Header>> {
    let mut header = blank(match node.kind() {
        Kind::File => EntryType::Regular,
        Kind::Directory => EntryType::Directory,
        Kind::Symlink => EntryType::Symlink,
        Kind::Fifo => EntryType::Fifo,
        Kind::CharDevice => EntryType::Char,
        Kind::BlockDevice => EntryType::Block,
        Kind::Socket | Kind::Unknown => return Ok(None),
    });
    let map_bytes = sparse_map(node).len() as u64;
    let stored_bytes = map_bytes.saturating_add(total_bytes(&regions(node)));
    header.set_size(stored_bytes);
    // Under its own name, such a file would look complete, with zeros for the unchanged data.
    let is_fragment = !node.place.is_new()
        && node.size_bytes > 0
        && !matches!(node.data[..], [Span { start: 0, end }] if end == node.size_bytes);
    if map_bytes == 0 || is_fragment {
        let suffix = if is_fragment { RANGES_SUFFIX } else { b"" };
        keywords.set_name("path", &mut header.as_old_mut().name, &[path, suffix].concat());
        keywords.add_if_above("size", stored_bytes, NUMBER_MAX);
    } else {
        keywords.set_name("path", &mut header.as_old_mut().name, b"GNUSparseFile.0/data");
        keywords.add("GNU.sparse.major", "1");
        keywords.add("GNU.sparse.minor", "0");
        keywords.add("GNU.sparse.name", path);
        keywords.add("GNU.sparse.realsize", node.size_bytes.to_string());
    }
    keywords.set_name("linkpath", &mut header.as_old_mut().linkname, &node.target);
    header.set_device_major(libc::major(node.rdev.into()))?;
    header.set_device_minor(libc::minor(node.rdev.into()))?;
    set_attributes(node, &mut header, keywords);
    for xattr in &node.xattrs {
        if let Some((kind, text)) = AclKind::of_xattr(&xattr.name).zip(acl_text(&xattr.value)) {
            keywords.add(if kind == AclKind::Access { "SCHILY.acl.access" } else { "SCHILY.acl.default" }, text);
        }
        if let Ok(name) = str::from_utf8(&xattr.name) {
            keywords.add(&format!("SCHILY.xattr.{}", name.replace('%', "%25").replace('=', "%3D")), &xattr.value[..]);
        }
    }
    Ok(Some(header))
}

/// The text form of acl(5) for the value of an extended attribute. `tar --acls` reads only this form.
fn acl_text(value: &[u8]) -> Option<String> {
    let entry = |&[tag, _, rights, _, id @ ..]: &[u8; 8]| {
        let id = u32::from_le_bytes(id);
        let name = match tag {
            0x01 => "user:".to_owned(),
            0x02 => format!("user:{id}"),
            0x04 => "group:".to_owned(),
            0x08 => format!("group:{id}"),
            0x10 => "mask:".to_owned(),
            0x20 => "other:".to_owned(),
            _ => return None,
        };
        let rights = [(4, 'r'), (2, 'w'), (1, 'x')].map(|(bit, letter)| if rights & bit == 0 { '-' } else { letter });
        Some(format!("{name}:{}\n", String::from_iter(rights)))
    };
    value.get(size_of::<u32>()..)?.as_chunks().0.iter().map(entry).collect()
}

fn set_attributes(node: &Node, header: &mut Header, keywords: &mut Keywords) {
    header.set_mode(node.mode);
    header.set_uid(node.uid.into());
    header.set_gid(node.gid.into());
    keywords.add_if_above("uid", node.uid.into(), ID_MAX.into());
    keywords.add_if_above("gid", node.gid.into(), ID_MAX.into());
    let (sign, time_ns) = (if node.mtime_ns < 0 { "-" } else { "" }, node.mtime_ns.unsigned_abs());
    header.set_mtime(NUMBER_MAX.min(node.mtime_ns.max(0).unsigned_abs() / SECOND_NS));
    keywords.add("mtime", format!("{sign}{}.{:09}", time_ns / SECOND_NS, time_ns % SECOND_NS));
}

/// The contents of an extended header.
#[derive(Default)]
struct Keywords(Vec<(String, Vec<u8>)>);

impl Keywords {
    fn add(&mut self, key: &str, value: impl Into<Vec<u8>>) {
        self.0.push((key.to_owned(), value.into()));
    }

    fn add_if_above(&mut self, key: &str, value: u64, limit: u64) {
        if value > limit {
            self.add(key, value.to_string());
        }
    }

    /// Unlike the setters of [`Header`], it neither normalizes the name nor limits its length.
    fn set_name(&mut self, key: &str, field: &mut [u8; NAME_BYTES_MAX], name: &[u8]) {
        let length = name.len().min(NAME_BYTES_MAX);
        field[..length].copy_from_slice(&name[..length]);
        if length < name.len() {
            self.add(key, name);
        }
    }

    fn encode(&self, kind: EntryType) -> io::Result<Vec<u8>> {
        let mut builder = Builder::new(Vec::new());
        builder.append_pax_extensions(self.0.iter().map(|(key, value)| (key.as_str(), value.as_slice())))?;
        let mut bytes = std::mem::take(builder.get_mut());
        let size_bytes = Header::from_byte_slice(&bytes[..BLOCK]).entry_size()?;
        if size_bytes > EXTENDED_BYTES_MAX {
            return Err(io::Error::other("a header exceeds 64 MiB"));
        }
        let mut header = blank(kind);
        header.as_old_mut().name[..MAGIC.len()].copy_from_slice(MAGIC);
        header.set_size(size_bytes);
        header.set_cksum();
        bytes[..BLOCK].copy_from_slice(header.as_bytes());
        Ok(bytes)
    }
}
