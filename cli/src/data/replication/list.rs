//! `holdfast replication list`: what the volumes themselves have stored.

use std::time::Duration;

use anyhow::Result;
use holdfast_admin::text::counted;
use holdfast_control::VolumeAddress;
use holdfast_host::replication::End;
use holdfast_mirror::policy;
use holdfast_proto::control::VolumeState;
use holdfast_proto::volume::Policy;
use holdfast_security::now_s;
use serde_json::{Value, json};

use crate::common::admin::{cell, connect, print};
use crate::common::lag::{json_of, row_of};
use crate::common::lists::suggest_volume;
use crate::common::location::{Access, Location};
use crate::common::output::{listing_or, show_duration, show_size};
use crate::common::place::Sessions;

pub(super) async fn run(sessions: &Sessions, volmgr: &str, volume: Option<Location>, json: bool) -> Result<()> {
    let addresses = match volume {
        Some(at) => vec![super::address(&at, volmgr, Access::Inspect).await?],
        None => {
            let all = connect(volmgr).await?.volumes().await.map_err(suggest_volume)?.into_iter();
            let involved = all.filter(|it| !it.replications.is_empty() && it.state() == VolumeState::Active);
            involved.map(|it| VolumeAddress { volume: it.name, ..VolumeAddress::default() }).collect()
        }
    };
    let mut list = List::default();
    for end in addresses.into_iter().map(|address| End::new(address, volmgr, None)) {
        list.add(&end.volume, &policy(&end.open(sessions).await?).await?);
    }
    let head = ["SOURCE", "DESTINATION", "SYNCED", "LAG", "EVERY", "RATE", "LAST SENT", "ERROR"];
    let table = listing_or(head, list.rows, "no replications");
    print(json, list.values, table.trim_end().to_owned() + &list.rounds)
}

#[derive(Default)]
struct List {
    rows: Vec<Vec<String>>,
    values: Vec<Value>,
    /// A line for each unfinished round.
    rounds: String,
}

impl List {
    fn add(&mut self, volume: &str, policy: &Policy) {
        for report in policy.replication_reports() {
            let own = policy.replications.iter().find(|it| !report.is_incoming && it.name == report.peer);
            let (interval_s, sent_bytes) = own.map(|it| (it.interval_s, it.sent_bytes)).unzip();
            let rate = own.map(|it| it.bytes_per_s).filter(|rate| *rate > 0);
            let error = own.map(|it| it.error.as_str()).filter(|error| !error.is_empty());
            let value = self.values.push_mut(json_of(volume, &report, now_s()));
            for (key, number) in [("interval_s", interval_s), ("bytes_per_s", rate), ("sent_bytes", sent_bytes)] {
                value[key] = number.into();
            }
            value["error"] = error.into();
            let round = policy.incoming().filter(|_| report.is_incoming).and_then(|it| it.round());
            value["round"] = round.map(|it| json!({ "files": it.files_count, "sent_bytes": it.sent_bytes })).into();
            if let Some(round) = round {
                let (files, size) = (counted(round.files_count, "file"), show_size(round.sent_bytes));
                self.rounds += &format!("\n'{volume}' has received {files} and {size} of an unfinished round");
            }
            let (every, rate) =
                (interval_s.map(Duration::from_secs).map(show_duration), rate.map(|it| show_size(it) + "/s"));
            let cells = [every, rate, sent_bytes.map(show_size), error.map(|it| it.replace(char::is_control, "?"))];
            self.rows.push_mut(row_of(volume, &report, now_s())).extend(cells.map(cell));
        }
    }
}
