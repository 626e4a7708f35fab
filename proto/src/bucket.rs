//! The paths at which a volume stores a bucket's escaped keys and older versions, and the keys that such paths stand for
//! ([formats](../../docs/internals/formats/objects.md)). Paths start at the volume's root.

/// The S3 event of an object that was written in one piece.
pub const CREATED_EVENT: &str = "ObjectCreated:Put";
/// The S3 event of a permanent deletion.
pub const REMOVED_EVENT: &str = "ObjectRemoved:Delete";
/// The gateway's directory. Its record has the bucket's settings.
pub const STORE: &str = ".s3";
/// The index of older versions. It has a directory for each key.
pub const VERSIONS: &str = ".s3/versions";
/// Any directory can have this subdirectory. The paths in it encode the rest of a key, after that directory's own path.
pub const ESCAPED: &str = ".holdfast-keys";
/// The longest key.
pub const KEY_BYTES_MAX: usize = 1024;
/// Ends an encoded key. It sorts before all digits, so a key sorts before those that begin with it.
const END: &str = "-/";
/// Bytes of a key that one name encodes.
pub const SEGMENT_BYTES: usize = 120;

/// Preserves order and prefixes.
#[must_use]
pub fn encode(bytes: &[u8]) -> String {
    bytes
        .chunks(SEGMENT_BYTES)
        .map(|segment| hex::encode(segment) + if segment.len() == SEGMENT_BYTES { "/" } else { "" })
        .collect()
}

/// The bytes that one name encodes. A directory's name is given with a final `/`. `None` if [`encode`] never yields it.
#[must_use]
pub fn decode_name(name: &[u8]) -> Option<Vec<u8>> {
    let (end, digits) = name.split_last()?;
    let bytes = hex::decode(digits).ok().filter(|_| !digits.iter().any(u8::is_ascii_uppercase))?;
    matches!((end, bytes.len()), (b'/', SEGMENT_BYTES) | (b'-', ..SEGMENT_BYTES)).then_some(bytes)
}

/// The path of a key's file, from the directory that its first `depth` names lead to. Empty if the key has fewer slashes.
#[must_use]
pub fn escaped_names(key: &str, depth: usize) -> Vec<String> {
    let Some(rest) = key.splitn(depth + 1, '/').nth(depth) else { return Vec::new() };
    format!("{ESCAPED}/{}-", encode(rest.as_bytes())).split('/').map(str::to_owned).collect()
}

/// The key of the file at an escaped path, which is relative to the root. `None` for any other path.
#[must_use]
pub fn escaped_key(path: &[u8]) -> Option<Vec<u8>> {
    let mut names = path.split_inclusive(|byte| *byte == b'/');
    let plain = names.by_ref().take_while(|name| name.strip_suffix(b"/") != Some(ESCAPED.as_bytes()));
    let start: Vec<u8> = plain.flatten().copied().collect();
    let pieces = names.map(decode_name).collect::<Option<Vec<_>>>()?;
    (!pieces.is_empty() && path.ends_with(b"-")).then(|| [start, pieces.concat()].concat())
}

/// The directory of a key's versions or uploads, relative to their index, with a final slash.
#[must_use]
pub fn directory_of(key: &str) -> String {
    encode(key.as_bytes()) + END
}

/// The directory of a key's older versions, with a final slash.
#[must_use]
pub fn history_of(key: &str) -> String {
    format!("{VERSIONS}/{}", directory_of(key))
}

/// The key of a path in an index, and the name after it. That is empty for the key's directory with its final slash.
#[must_use]
pub fn decode(path: &str) -> Option<(String, &str)> {
    let (encoded, name) = path.split_once(END)?;
    Some((String::from_utf8(hex::decode(encoded.replace('/', "")).ok()?).ok()?, name))
}

/// The name for the next newer version in a history, or for its first. Newer versions have lower names, so they are listed first.
#[must_use]
pub fn name_before(name: &str) -> String {
    format!("{:016x}", u64::from_str_radix(name, 16).map_or(u64::MAX, |number| number.saturating_sub(1)))
}

/// The version ID of a file that a mount has written, and with `-1` its ETag. The times tell apart what a restored table numbers alike.
#[must_use]
pub fn fingerprint(attr: &crate::meta::Attr) -> String {
    let words =
        [attr.inode, attr.data_version, attr.size_bytes, attr.btime_ns.cast_unsigned(), attr.mtime_ns.cast_unsigned()];
    hex::encode(&holdfast_common::checksum::hash_words(&words)[..16])
}

/// The meaning of a path for S3.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Role {
    /// The path is its own name.
    Plain,
    /// The current version of this key.
    Escaped(String),
    /// An older version of this key, or a delete marker.
    Version(String),
    /// A directory that exists only for such files. They all have keys that begin with these bytes.
    Container(Vec<u8>),
}

impl Role {
    /// A file that no gateway would have created at its path is plain.
    #[must_use]
    pub fn of(path: &[u8], is_directory: bool) -> Self {
        let in_index = path.strip_prefix(VERSIONS.as_bytes()).filter(|rest| matches!(rest, [] | [b'/', ..]));
        let role = match (in_index, is_directory) {
            (Some(rest), true) => start_of_keys(rest).map(Self::Container),
            (Some(rest), false) => str::from_utf8(rest).ok().and_then(decode).map(|(key, _)| Self::Version(key)),
            (None, true) => split_escaped(path)
                .and_then(|(above, rest)| Some(Self::Container([above, &start_of_keys(rest)?].concat()))),
            (None, false) => escaped_key(path).and_then(|key| String::from_utf8(key).ok()).map(Self::Escaped),
        };
        role.unwrap_or(Self::Plain)
    }

    /// The name by which users know the entry at this path.
    #[must_use]
    pub fn name<'a>(&'a self, path: &'a [u8]) -> &'a [u8] {
        match self {
            Self::Plain => path,
            Self::Escaped(key) | Self::Version(key) => key.as_bytes(),
            Self::Container(start) => start,
        }
    }
}

/// The parts before and after the name [`ESCAPED`].
fn split_escaped(path: &[u8]) -> Option<(&[u8], &[u8])> {
    let above = path.split(|byte| *byte == b'/').take_while(|name| *name != ESCAPED.as_bytes());
    let (above, rest) = path.split_at_checked(above.map(|name| name.len() + 1).sum())?;
    Some((above, rest.strip_prefix(ESCAPED.as_bytes())?))
}

fn start_of_keys(encoded: &[u8]) -> Option<Vec<u8>> {
    let digits = encoded.strip_suffix(b"-").unwrap_or(encoded).iter().copied().filter(|byte| *byte != b'/');
    hex::decode(Vec::from_iter(digits)).ok()
}

/// The rest of a key or path that is `top`, or begins with `top` and a slash. The rest has that slash, unless `top` is the root.
#[must_use]
pub fn key_below<'a>(key: &'a [u8], top: &[u8]) -> Option<&'a [u8]> {
    key.strip_prefix(top).filter(|rest| top.is_empty() || matches!(rest, [] | [b'/', ..]))
}

/// The key that takes the place of this one, when the file or directory `from` is copied to `to`. `None` if there is none.
#[must_use]
pub fn moved_key(key: &str, from: &[u8], to: &[u8]) -> Option<String> {
    let rest = key_below(key.as_bytes(), from)?;
    let moved = match (from.is_empty(), to.is_empty()) {
        (true, false) => [to, b"/", rest].concat(),
        (false, true) => rest.strip_prefix(b"/")?.to_vec(),
        _ => [to, rest].concat(),
    };
    String::from_utf8(moved).ok().filter(|it| (1..=KEY_BYTES_MAX).contains(&it.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys() -> Vec<String> {
        [1, 2, 119, 120, 121, 240]
            .map(|length| ["", "\u{1}", "-", ".", "/x", "//", "0", "é"].map(|end| "a".repeat(length) + end))
            .concat()
    }

    #[test]
    fn encoded_keys_keep_their_order() {
        let path = |key: &str| directory_of(key) + "name";
        for key in &keys() {
            assert_eq!(decode(&path(key)), Some((key.clone(), "name")));
            for other in &keys() {
                assert_eq!(
                    (path(key).cmp(&path(other)), path(key).starts_with(&encode(other.as_bytes()))),
                    (key.cmp(other), key.starts_with(other))
                );
            }
        }
    }

    #[test]
    fn every_stored_path_leads_back_to_its_key() {
        for key in keys().iter().map(|rest| format!("d/{rest}")) {
            let escaped = format!("d/{}", escaped_names(&key, 1).join("/"));
            let older = history_of(&key) + &name_before("");
            for (path, role) in [(escaped, Role::Escaped(key.clone())), (older, Role::Version(key.clone()))] {
                assert_eq!(Role::of(path.as_bytes(), false), role);
                for (end, _) in path.match_indices('/').skip(1) {
                    let above = Role::of(&path.as_bytes()[..end], true);
                    assert!(matches!(&above, Role::Container(start) if key.as_bytes().starts_with(start)), "{path}");
                }
            }
        }
        for path in ["", "a", ".s3", ".s3/versionsx", "a/.s3/versions/61-/0", "a.holdfast-keys", ".holdfast-keys/x"] {
            assert_eq!([false, true].map(|it| Role::of(path.as_bytes(), it)), [Role::Plain, Role::Plain], "{path}");
        }
    }

    #[test]
    fn keys_move_with_whole_names() {
        let cases = [("a//b", "a", "c/d"), ("a", "a", "c"), ("ab", "a", "c"), ("/b", "", "c"), ("a//b", "a", "")];
        let moved = cases.map(|(key, from, to)| moved_key(key, from.as_bytes(), to.as_bytes()).unwrap_or_default());
        assert_eq!(moved, ["c/d//b", "c", "", "c//b", "/b"]);
        assert_eq!([moved_key("a/", b"a", b""), moved_key("a/b", b"a", &[b'c'; 1023])], [None, None]);
    }
}
