//! Tolerated failures in the JSON of `plan` and of volumes.

use holdfast_admin::survival::{self, Survival, Tolerance};
use holdfast_proto::control::Volume;
use serde_json::Value;

/// The overall counts, with those of `data` and `metadata` nested.
pub(crate) fn json_of(survival: Survival) -> Value {
    let mut value = counts(survival.overall());
    value["data"] = counts(survival.data);
    value["metadata"] = counts(survival.metadata);
    value
}

/// The same for a volume, also with `writes` and `new_mounts`.
pub(crate) fn json_of_volume(volume: &Volume) -> Option<Value> {
    let mut value = json_of(Survival::of(volume)?);
    for (name, tolerance) in survival::of_uses(volume)? {
        value[name.replace(' ', "_")] = counts(tolerance);
    }
    Some(value)
}

fn counts(tolerance: Tolerance) -> Value {
    tolerance.counts().map(|(kind, count)| (kind + "s", count)).collect()
}
