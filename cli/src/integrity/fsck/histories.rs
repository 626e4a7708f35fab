//! Checks and repairs the histories of a bucket's keys.

use anyhow::Result;
use holdfast_admin::text::{counted, show_path};
use holdfast_mirror::bucket::{Duplicate, check};
use holdfast_mirror::require_writable;
use serde_json::{Value, json};

use crate::common::admin::AdminArgs;
use crate::common::location::{Access, Location};
use crate::common::output::{listing, row};
use crate::common::place::Sessions;

#[derive(Default)]
pub(super) struct Histories {
    keys_count: u64,
    duplicates: Vec<Duplicate>,
}

impl Histories {
    pub(super) async fn check(admin: &AdminArgs, volume: &Location, repairs: bool) -> Result<Self> {
        let source = volume.volume(&admin.volmgr(), Access::Inspect).await?;
        Sessions::briefly(admin, async |sessions| {
            let fs = sessions
                .locate(&Location::from(std::ffi::OsString::from(format!("{}:/{}", source.volmgr, source.volume))))
                .await?
                .fs;
            if repairs {
                require_writable(&fs).await?;
            }
            let mut duplicates = Vec::new();
            let keys_count = Box::pin(check(&fs, b"", repairs, |it| duplicates.push(it))).await?;
            Ok(Self { keys_count, duplicates })
        })
        .await
    }

    pub(super) fn is_damaged(&self) -> bool {
        self.duplicates.iter().any(|it| !it.is_repaired)
    }

    pub(super) fn text(&self, volume: &str, repairs: bool, rows_max: usize) -> String {
        let (keys, count) = (counted(self.keys_count, "S3 key"), self.duplicates.len() as u64);
        let advice = match (repairs, self.is_damaged()) {
            _ if self.keys_count == 0 => return String::new(),
            _ if count == 0 => return format!("the histories of {keys} are intact\n"),
            (false, _) => format!("run 'holdfast fsck {volume} --repair'"),
            (true, true) => "some are locked, immutable or in use, and were not repaired".to_owned(),
            (true, false) => "all are repaired".to_owned(),
        };
        let row =
            |it: &Duplicate| row![show_path(it.key.as_ref()), id_of(it), if it.is_repaired { "yes" } else { "no" }];
        let rows = listing(["KEY", "VERSION", "REPAIRED"], self.duplicates.iter().take(rows_max).map(row));
        format!("the histories of {keys} have {}; {advice}\n\n{rows}", counted(count, "duplicate version ID"))
    }

    pub(super) fn json(&self) -> Value {
        let duplicate = |it: &Duplicate| json!({ "key": it.key, "version": id_of(it), "repaired": it.is_repaired });
        json!({ "keys": self.keys_count, "duplicates": self.duplicates.iter().map(duplicate).collect::<Value>() })
    }
}

fn id_of(it: &Duplicate) -> &str {
    if it.version.is_empty() { "null" } else { &it.version }
}
