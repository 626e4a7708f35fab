//! The size of the requests in which a webhook gets JSON lines. Pure.

use serde_json::{Map, Value};

/// Half of what nginx accepts by default.
const BYTES_MAX: usize = 512 << 10;
/// An outage also leaves requests unanswered, so that alone does not reduce batches further.
const UNANSWERED_BYTES_MIN: usize = 16 << 10;
/// Room for a few lines, and for growth by an eighth.
const BYTES_MIN: usize = 1 << 10;
/// A shortened line loses longer fields.
const FIELD_BYTES_MAX: usize = 2 << 10;

/// The limit of a batch. It halves when a batch may have been too large, and recovers while full ones are accepted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limit {
    bytes: usize,
}

impl Default for Limit {
    fn default() -> Self {
        Self { bytes: BYTES_MAX }
    }
}

impl Limit {
    /// The first lines that fit, and at least one.
    pub(crate) fn batch_of(self, lines: &str) -> &str {
        let mut ends = lines.match_indices('\n').map(|(at, _)| at + 1);
        let first = ends.next().unwrap_or(lines.len());
        &lines[..ends.take_while(|end| *end <= self.bytes).last().unwrap_or(first)]
    }

    pub(crate) fn note_accepted(&mut self, size_bytes: usize) {
        if size_bytes >= self.bytes / 2 {
            self.bytes = (self.bytes + self.bytes / 8).min(BYTES_MAX);
        }
    }

    pub(crate) fn note_too_large(&mut self, size_bytes: usize) {
        self.bytes = self.bytes.min((size_bytes / 2).max(BYTES_MIN));
    }

    pub(crate) fn note_unanswered(&mut self, size_bytes: usize) {
        self.bytes = self.bytes.min((size_bytes / 2).max(UNANSWERED_BYTES_MIN));
    }
}

/// A line without its long fields, which `omitted` names. `None` if it has none, or is not one JSON object.
pub(crate) fn shortened(line: &str) -> Option<String> {
    let fields: Map<String, Value> = serde_json::from_str(line).ok()?;
    let (mut kept, long): (Map<_, _>, Map<_, _>) =
        fields.into_iter().partition(|(_, value)| value.to_string().len() <= FIELD_BYTES_MAX);
    kept.insert("omitted".into(), long.keys().cloned().collect());
    (!long.is_empty()).then(|| format!("{}\n", Value::Object(kept)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_has_whole_lines_and_at_least_one() {
        let batches = [1, 4, 5, 6].map(|bytes| Limit { bytes }.batch_of("a\nbc\nd\n"));
        assert_eq!(batches, ["a\n", "a\n", "a\nbc\n", "a\nbc\n"]);
        assert_eq!(["", "a"].map(|lines| Limit::default().batch_of(lines)), ["", "a"]);
    }

    #[test]
    fn the_limit_recovers_from_an_outage() {
        let mut limit = Limit::default();
        (0..100).for_each(|_| limit.note_unanswered(100));
        assert_eq!(limit.bytes, UNANSWERED_BYTES_MIN);
        limit.note_too_large(100);
        (0..100).for_each(|_| limit.note_accepted(limit.bytes));
        assert_eq!(limit.bytes, BYTES_MAX);
    }
}
