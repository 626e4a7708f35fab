//! The selection of an unfinished restore, which the remaining entries alone do not tell.

use std::collections::BTreeSet;
use std::path::Path;

use holdfast_common::limits::XATTR_VALUE_BYTES_MAX;

use super::{Entry, Store};

/// A range takes up to 44 bytes. A resumed restore counts the entries of older ranges as earlier deletions.
const RANGES_MAX: usize = XATTR_VALUE_BYTES_MAX / 44;

/// Ascending ranges of ids. The top directory has them as JSON: `[[FIRST,LAST],...]`.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Mark(Vec<(u64, u64)>);

impl Mark {
    /// Covers the chosen entries, and none of the others.
    pub(super) fn new(entries: &[&Entry], chosen: &BTreeSet<u64>) -> Self {
        let runs = entries.split(|it| !chosen.contains(&it.id));
        let mut ranges = Vec::from_iter(runs.filter_map(|run| Some((run.first()?.id, run.last()?.id))));
        Self(ranges.split_off(ranges.len().saturating_sub(RANGES_MAX)))
    }

    pub(super) fn contains(&self, id: u64) -> bool {
        self.0.get(self.0.partition_point(|it| it.1 < id)).is_some_and(|it| it.0 <= id)
    }

    pub(super) fn last(&self) -> Option<u64> {
        self.0.last().map(|it| it.1)
    }

    /// Empty unless a restore to this place was interrupted.
    pub(super) async fn read(store: &impl Store, top: &Path) -> anyhow::Result<Self> {
        let Some(found) = store.find(top).await? else { return Ok(Self::default()) };
        Ok(Self::decode(&store.mark(found.inode, top).await?))
    }

    /// Empty if the value is damaged. Release 0a5a01f wrote one range, as `FIRST-LAST`.
    pub(super) fn decode(value: &[u8]) -> Self {
        let released = |_| serde_json::from_str(&format!("[[{}]]", String::from_utf8_lossy(value).replace('-', ",")));
        Self(serde_json::from_slice(value).or_else(released).unwrap_or_default())
    }

    pub(super) fn encode(&self) -> String {
        serde_json::json!(self.0).to_string()
    }
}
