//! Keys of sessions that replace a lost or crashed one. Each is unique, so that opening it fences nobody. Pure.

use holdfast_common::SessionId;
use holdfast_proto::meta::SessionInfo;

/// Bytes of the mount's key that are kept; with the suffix it is within the table's limit.
const KEY_BYTES_MAX: usize = 512;

/// The suffix begins with a zero byte, which no path or mount option contains.
pub(crate) fn replacement_key(key: &[u8], random: u64) -> Vec<u8> {
    [&key[..key.len().min(KEY_BYTES_MAX)], &(random << 8).to_le_bytes()[..]].concat()
}

/// The replacement sessions of earlier mounts with the key of `own`.
pub(crate) fn former_sessions(all: &[SessionInfo], own: SessionId) -> Vec<SessionId> {
    // The listed key has the credential's prefix. A truncated key could be another mount's.
    let Some(own) = all.iter().find(|it| it.session == own.0 && it.client_key.len() < KEY_BYTES_MAX) else {
        return Vec::new();
    };
    let is_suffix = |rest: &[u8]| rest.len() == size_of::<u64>() && rest[0] == 0;
    all.iter()
        .filter(|it| it.session < own.session && it.client_key.strip_prefix(&own.client_key[..]).is_some_and(is_suffix))
        .map(|it| SessionId(it.session))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_earlier_replacements_of_the_same_key_are_former_sessions() {
        let keys = [
            replacement_key(b"/m", 1),
            replacement_key(b"/m2", 2),
            b"/m/archive".to_vec(),
            b"/m".to_vec(),
            replacement_key(b"/m", 3),
            replacement_key(&[7; 600], 4),
            vec![7; KEY_BYTES_MAX],
        ];
        let info =
            |(session, key): (u64, Vec<u8>)| SessionInfo { session, client_key: key.into(), ..Default::default() };
        let all: Vec<_> = (1..).zip(keys).map(info).collect();
        assert_eq!(former_sessions(&all, SessionId(4)), [SessionId(1)]);
        assert!(former_sessions(&all, SessionId(7)).is_empty());
    }
}
