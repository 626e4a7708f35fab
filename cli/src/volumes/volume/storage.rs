//! How a volume's data is stored, as `volume show` prints it.

use holdfast_admin::volume::{compression_name, storage_of};
use holdfast_proto::control::Volume;
use holdfast_proto::storage::{Conversion, Usage};
use serde_json::{Value, json};

use crate::common::output::{row, show_size};

/// The bytes of all chunks: before compression, after it, and with parity.
fn totals(volume: &Volume) -> [u64; 3] {
    let sum = |field: fn(&Usage) -> u64| volume.usage.iter().map(field).sum();
    [sum(|it| it.plain_bytes), sum(|it| it.encoded_bytes), sum(|it| it.stored_bytes)]
}

/// The state of the conversion with its figures; `None` for a volume without storage settings.
fn conversion_of(volume: &Volume) -> Option<(&'static str, Conversion)> {
    let (version, conversion) = (volume.storage.as_ref()?.version, volume.conversion.clone().unwrap_or_default());
    let state = match conversion.pending_bytes {
        _ if conversion.version < version => "scanning",
        0 => "done",
        _ if conversion.held_back.is_empty() => "running",
        _ => "waiting",
    };
    Some((state, conversion))
}

pub(super) fn lines(volume: &Volume) -> Vec<Vec<String>> {
    let (storage, [logical, encoded, stored]) = (storage_of(volume), totals(volume).map(show_size));
    let mut lines = vec![
        ("compression", compression_name(storage.compression()).to_owned()),
        ("encryption", if storage.is_encrypted { "AES-256-GCM" } else { "off" }.to_owned()),
    ];
    if !volume.usage.is_empty() {
        lines.extend([("logical", logical), ("stored", format!("{stored} ({encoded} before parity)"))]);
    }
    if let Some((state, Conversion { pending_bytes, held_back, .. })) = conversion_of(volume) {
        let left = if pending_bytes == 0 { String::new() } else { format!(", {} left", show_size(pending_bytes)) };
        let reason = if held_back.is_empty() || state == "done" { String::new() } else { format!(": {held_back}") };
        lines.push(("conversion", format!("{state}{left}{reason}")));
    }
    lines.into_iter().map(|(label, text)| row![label, text]).collect()
}

/// Adds the fields to a volume's JSON.
pub(super) fn with_fields(volume: &Volume, mut object: Value) -> Value {
    let storage = storage_of(volume);
    let conversion = |(state, it): (&str, Conversion)| {
        json!({
            "state": state,
            "pending_bytes": it.pending_bytes,
            "exposed_bytes": it.exposed_bytes,
            "held_back": Some(it.held_back).filter(|reason| !reason.is_empty()),
        })
    };
    for (key, bytes) in ["logical_bytes", "encoded_bytes", "stored_bytes"].into_iter().zip(totals(volume)) {
        object[key] = bytes.into();
    }
    object["compression"] = compression_name(storage.compression()).into();
    object["encrypted"] = storage.is_encrypted.into();
    object["classes"] = crate::data::class::json_of(volume);
    object["conversion"] = conversion_of(volume).map(conversion).into();
    object["replicas"] = Some(volume.replicas_count).filter(|count| *count > 0).into();
    object
}
