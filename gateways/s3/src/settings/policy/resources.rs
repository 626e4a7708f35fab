//! Which resources of a bucket a pattern can match.

use holdfast_proto::{VOLUME_NAME_BYTES_MAX, is_name_character};

use super::pattern::Pattern;
use crate::key;

/// The fixed start of the bucket's name, and whether a wildcard follows it.
pub(super) fn bucket_start(pattern: &str) -> (&str, bool) {
    let (start, rest) = pattern.split_at(pattern.find(['/', '*', '?']).unwrap_or(pattern.len()));
    (start, rest.starts_with(['*', '?']))
}

/// Whether it begins as the name of some volume does.
pub(super) fn can_name_volume(pattern: &str) -> bool {
    let (start, is_open) = bucket_start(pattern);
    (is_open || !start.is_empty()) && start.len() <= VOLUME_NAME_BYTES_MAX && start.chars().all(is_name_character)
}

/// Whether it can match an object of the bucket.
pub(super) fn reaches_objects(pattern: &Pattern, bucket: &str) -> bool {
    let (text, start) = (pattern.text(), format!("{bucket}/"));
    let (fixed, is_open) = text.split_once('*').map_or((text, false), |(fixed, _)| (fixed, true));
    let key = fixed.get(start.len()..).unwrap_or_default();
    fixed.chars().zip(start.chars()).all(|(given, wanted)| given == wanted || given == '?')
        && if is_open { key::is_prefix(key) } else { key::check(key).is_ok() }
}

/// Whether its part before the key matches the bucket.
pub(super) fn names_bucket(pattern: &Pattern, bucket: &str) -> bool {
    let text = pattern.text();
    Pattern::new(text.split_inclusive(['/', '*']).next().unwrap_or_default().trim_end_matches('/')).matches(bucket)
}

/// The same keys in this bucket.
pub(super) fn rebase(pattern: &Pattern, bucket: &str) -> Pattern {
    Pattern::new(&format!("{bucket}{}", pattern.text().trim_start_matches(|it| !matches!(it, '/' | '*'))))
}
