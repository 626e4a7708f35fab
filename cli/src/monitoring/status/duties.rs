//! Background duties as text and as JSON.

use holdfast_admin::health::{DutyStatus, Status};
use holdfast_admin::text::show_ms;
use serde_json::{Value, json};

use crate::common::admin::cell;
use crate::common::output::{listing, row};

pub(super) fn text_of(status: &Status) -> String {
    let row = |duty: &DutyStatus| {
        let success = duty.report.success_age_ms.map(|age_ms| format!("{} ago", show_ms(age_ms)));
        let error = duty.report.failure.as_ref().map(|it| format!("{} ago: {}", show_ms(it.age_ms), it.error));
        row![duty.report.duty, duty.scope(), duty.state(), cell(success), cell(error)]
    };
    let mut rows: Vec<_> = status.duties.iter().map(row).collect();
    rows.sort();
    listing(["DUTY", "SCOPE", "STATE", "LAST SUCCESS", "LAST ERROR"], rows)
}

pub(super) fn json_of(duty: &DutyStatus) -> Value {
    let report = &duty.report;
    json!({
        "duty": report.duty,
        "scope": duty.scope(),
        "volume": duty.volume(),
        "node": duty.node,
        "disk": duty.disk(),
        "state": duty.state(),
        "success_age_ms": report.success_age_ms,
        "failing_ms": report.failing_ms(),
        "last_error": report.failure.as_ref().map(|it| json!({ "text": it.error, "remedy": duty.remedy(), "age_ms": it.age_ms })),
    })
}
