//! Flags and output for the rate limits of volumes, clients and users.

use clap::Args;
use holdfast_process::units::{parse_bandwidth, parse_operations};
use holdfast_proto::volume::{Rates, UserRates};
use serde_json::{Value, json};

use crate::common::output::show_size;
use crate::common::owners::user_name;

#[derive(Args, Debug)]
pub(crate) struct RateArgs {
    /// Maximum bytes read per second, such as 100M, or 'off'
    #[arg(long, value_name = "SIZE", value_parser = parse_bandwidth)]
    read_limit: Option<u64>,
    /// Maximum bytes written per second, or 'off'
    #[arg(long, value_name = "SIZE", value_parser = parse_bandwidth)]
    write_limit: Option<u64>,
    /// Maximum reads, writes and metadata operations per second, or 'off'
    #[arg(long, value_name = "COUNT", value_parser = parse_operations)]
    ops_limit: Option<u64>,
}

impl RateArgs {
    pub(super) fn is_empty(&self) -> bool {
        [self.read_limit, self.write_limit, self.ops_limit] == [None; 3]
    }

    /// A limit that is not given stays.
    pub(super) fn applied_to(&self, old: Rates) -> Rates {
        Rates {
            read_bytes_per_s: self.read_limit.unwrap_or(old.read_bytes_per_s),
            write_bytes_per_s: self.write_limit.unwrap_or(old.write_bytes_per_s),
            operations_per_s: self.ops_limit.unwrap_or(old.operations_per_s),
        }
    }
}

pub(super) fn text(rates: Rates) -> String {
    let [read, write, operations] = rates.each();
    let all =
        [format!("read {}/s", show_size(read)), format!("write {}/s", show_size(write)), format!("{operations} ops/s")];
    let set = Vec::from_iter(all.into_iter().zip(rates.each()).filter(|(_, rate)| *rate > 0).map(|(text, _)| text));
    if set.is_empty() { "none".to_owned() } else { set.join(", ") }
}

pub(super) fn json_of(rates: Rates) -> Value {
    let [read, write, operations] = rates.each();
    json!({ "read_bytes_per_s": read, "write_bytes_per_s": write, "operations_per_s": operations })
}

pub(super) fn users_text(all: &[UserRates]) -> String {
    let each =
        Vec::from_iter(all.iter().map(|it| format!("{}: {}", user_name(it.uid), text(it.rates.unwrap_or_default()))));
    if each.is_empty() { "none".to_owned() } else { each.join("; ") }
}

pub(super) fn users_json(all: &[UserRates]) -> Value {
    all.iter().map(|it| json!({ "uid": it.uid, "rate_limits": json_of(it.rates.unwrap_or_default()) })).collect()
}
