//! The [keys and manifests](../../../../docs/internals/formats/backup.md#in-an-object-store) of scheduled backups. Pure.

use crate::error::{Error, Result};
use bytes::Bytes;
use holdfast_proto::backup::Manifest;
use holdfast_proto::backup::manifest::State;
use prost::Message as _;

pub(super) const VERSION: u32 = 1;
/// The archive's bytes in each part but the last. With its encryption, it is below the 16 MiB that one answer of a store may have.
pub(super) const PART_BYTES: usize = 15 << 20;
pub(super) const INDEX: &str = "backups/index/";

/// The fields of a manifest's key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The volume's ID.
    pub volume: u64,
    /// The backup's number among those of its volume.
    pub number: u64,
    /// As it was at the time of the backup.
    pub volume_name: String,
}

pub(super) fn index_of(volume: u64) -> String {
    format!("{INDEX}{volume}/")
}

pub(super) fn manifest_key(volume: u64, number: u64, volume_name: &str) -> String {
    format!("{}{number:08}-{volume_name}", index_of(volume))
}

/// `None` for any other object.
#[must_use]
pub fn parse_manifest_key(key: &str) -> Option<Entry> {
    let (volume, rest) = key.strip_prefix(INDEX)?.split_once('/')?;
    let (number, name) = rest.split_once('-')?;
    let entry = Entry { volume: volume.parse().ok()?, number: number.parse().ok()?, volume_name: name.to_owned() };
    let is_plain = name.chars().all(holdfast_proto::is_name_character);
    (is_plain && manifest_key(entry.volume, entry.number, name) == key).then_some(entry)
}

pub(super) fn parts_prefix(manifest: &Manifest) -> String {
    format!("backups/data/{}/{:08}/", manifest.volume, manifest.number)
}

/// The attempt is in the key, because a failed upload may take effect later, and encrypted parts differ each time.
pub(super) fn part_key(manifest: &Manifest, index: u64, attempt: u64) -> String {
    format!("{}{index:010}-{attempt:016x}", parts_prefix(manifest))
}

/// In the order of the archive, which is also that of the keys.
pub(super) fn part_keys(manifest: &Manifest) -> impl Iterator<Item = String> + use<> {
    let (manifest, runs) = (manifest.clone(), manifest.runs.clone());
    let attempts = runs.into_iter().flat_map(|run| (0..run.parts_count).map(move |_| run.attempt));
    (0..).zip(attempts).map(move |(index, attempt)| part_key(&manifest, index, attempt))
}

/// The digest after a further part.
pub(super) fn extended(digest: &[u8], part: blake3::Hash) -> Bytes {
    Bytes::copy_from_slice(blake3::Hasher::new().update(digest).update(part.as_bytes()).finalize().as_bytes())
}

pub(super) fn encode_manifest(manifest: &Manifest) -> Bytes {
    let encoded = manifest.encode_to_vec();
    [blake3::hash(&encoded).as_bytes(), &encoded[..]].concat().into()
}

/// A damaged manifest gives a damaged backup without parts. Fails only for that of a later release.
pub fn decode_manifest(entry: &Entry, bytes: &[u8]) -> Result<Manifest> {
    let verified = bytes.split_first_chunk().filter(|(hash, rest)| blake3::hash(rest) == **hash);
    let decoded = verified.and_then(|(_, rest)| Manifest::decode(rest).ok());
    if let Some(later) = decoded.as_ref().filter(|it| it.version > VERSION) {
        return Err(Error::Version(later.version));
    }
    let Entry { volume, number, volume_name } = entry.clone();
    let is_own = |it: &Manifest| (it.volume, it.number, &it.volume_name) == (volume, number, &entry.volume_name);
    let damaged = Manifest { volume, number, volume_name, state: State::Damaged.into(), ..Manifest::default() };
    Ok(decoded.filter(|it| is_own(it) && it.base < number).unwrap_or(damaged))
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_proto::backup::Run;

    #[test]
    fn the_keys_and_the_manifest_have_their_golden_form_and_damage_is_noticed() {
        let runs = vec![Run { attempt: 10, parts_count: 1 }, Run { attempt: 11, parts_count: 1 }];
        let manifest =
            Manifest { version: 1, volume: 7, volume_name: "a-b".into(), number: 42, runs, ..Manifest::default() };
        let keys = ["0000000000-000000000000000a", "0000000001-000000000000000b"];
        assert!(part_keys(&manifest).eq(keys.map(|it| format!("backups/data/7/00000042/{it}"))));
        let (entry, mut bytes) =
            (parse_manifest_key("backups/index/7/00000042-a-b").unwrap(), encode_manifest(&manifest).to_vec());
        assert_eq!(bytes[32..], *b"\x08\x01\x10\x07\x1a\x03a-b\x20\x2a\x4a\x0b\x09\x0a\0\0\0\0\0\0\0\x10\x01\x4a\x0b\x09\x0b\0\0\0\0\0\0\0\x10\x01");
        assert_eq!(decode_manifest(&entry, &bytes).unwrap(), manifest);
        bytes[40] ^= 1;
        assert_eq!(decode_manifest(&entry, &bytes).unwrap().state(), State::Damaged);
        let later = encode_manifest(&Manifest { version: 2, ..manifest });
        assert!(matches!(decode_manifest(&entry, &later), Err(Error::Version(2))));
        assert_eq!(parse_manifest_key("backups/index/7/42-a"), None);
    }
}
