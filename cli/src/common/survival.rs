//! Tolerated failures in the JSON of `plan` and of volumes.

use holdfast_admin::survival::{Survival, Tolerance};
use serde_json::Value;

/// The overall counts, with those of `data` and `metadata` nested.
pub(crate) fn json_of(survival: Survival) -> Value {
    let counts = |tolerance: Tolerance| tolerance.counts().map(|(kind, count)| (kind + "s", count)).collect::<Value>();
    let mut value = counts(survival.overall());
    value["data"] = counts(survival.data);
    value["metadata"] = counts(survival.metadata);
    value
}
