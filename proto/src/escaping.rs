//! The names of objects whose keys cannot be paths
//! ([decision 30](../../docs/internals/decisions/0030-s3-gateway.md)).

/// Any directory can have this subdirectory. The paths in it encode the rest of a key, after that directory's own path.
pub const DIRECTORY: &str = ".holdfast-keys";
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

/// The bytes that one name encodes. A directory's name is given with a final `/`. `None` if [`names`] never yields it.
#[must_use]
pub fn decode_name(name: &[u8]) -> Option<Vec<u8>> {
    let (end, digits) = name.split_last()?;
    let bytes = hex::decode(digits).ok().filter(|_| !digits.iter().any(u8::is_ascii_uppercase))?;
    matches!((end, bytes.len()), (b'/', SEGMENT_BYTES) | (b'-', ..SEGMENT_BYTES)).then_some(bytes)
}

/// The path of a key's file, from the directory that its first `depth` names lead to. Empty if the key has fewer slashes.
#[must_use]
pub fn names(key: &str, depth: usize) -> Vec<String> {
    let Some(rest) = key.splitn(depth + 1, '/').nth(depth) else { return Vec::new() };
    format!("{DIRECTORY}/{}-", encode(rest.as_bytes())).split('/').map(str::to_owned).collect()
}

/// The key of the file at an escaped path, which is relative to the root. `None` for any other path.
#[must_use]
pub fn key_at(path: &[u8]) -> Option<Vec<u8>> {
    let mut names = path.split_inclusive(|byte| *byte == b'/');
    let plain = names.by_ref().take_while(|name| name.strip_suffix(b"/") != Some(DIRECTORY.as_bytes()));
    let start: Vec<u8> = plain.flatten().copied().collect();
    let pieces = names.map(decode_name).collect::<Option<Vec<_>>>()?;
    (!pieces.is_empty() && path.ends_with(b"-")).then(|| [start, pieces.concat()].concat())
}
