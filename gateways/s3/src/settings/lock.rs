//! Object Lock between the S3 API and records: the default of a bucket, and the retention of a version.

use holdfast_proto::object::{Lock, LockMode, LockSettings};
use hyper::{HeaderMap, StatusCode};
use s3s::dto::{self, Timestamp, TimestampFormat};
use s3s::s3_error;
use time::OffsetDateTime;

use crate::error::{Result, custom, require};
use crate::guard::header;

pub(crate) const MODE_HEADER: &str = "x-amz-object-lock-mode";
pub(crate) const DATE_HEADER: &str = "x-amz-object-lock-retain-until-date";
pub(crate) const HOLD_HEADER: &str = "x-amz-object-lock-legal-hold";
const DAY_MS: i64 = 24 * 3600 * 1000;
/// Of a default retention.
const YEARS_MAX: i32 = 100;
/// The end of the year 9999, which is the last that a response can state.
const DATE_MS_MAX: i64 = 253_402_300_799_999;

fn parse_mode(name: &str) -> Option<LockMode> {
    LockMode::from_str_name(name).filter(|it| *it != LockMode::NoRetention)
}

pub(crate) fn parse_hold(status: &str) -> Option<bool> {
    matches!(status, "ON" | "OFF").then_some(status == "ON")
}

pub(crate) fn hold_status(is_held: bool) -> &'static str {
    if is_held { "ON" } else { "OFF" }
}

fn milliseconds_of(time: Timestamp) -> i64 {
    let time = OffsetDateTime::from(time);
    (time.unix_timestamp() * 1000 + i64::from(time.millisecond())).min(DATE_MS_MAX)
}

pub(crate) fn date_of(lock: &Lock) -> Option<Timestamp> {
    let time = OffsetDateTime::from_unix_timestamp_nanos(i128::from(lock.until_ms) * 1_000_000);
    time.ok().filter(|_| lock.has_retention()).map(Timestamp::from)
}

pub(crate) fn date_text(lock: &Lock) -> Option<String> {
    let mut text = Vec::new();
    date_of(lock)?.format(TimestampFormat::DateTime, &mut text).ok()?;
    String::from_utf8(text).ok()
}

pub(crate) fn parse(configuration: &dto::ObjectLockConfiguration) -> Result<LockSettings> {
    let is_enabled = configuration.object_lock_enabled.as_ref().is_some_and(|it| it.as_str() == "Enabled");
    require!(is_enabled, MalformedXML, "ObjectLockEnabled must be Enabled; Object Lock cannot be disabled.");
    let Some(rule) = &configuration.rule else { return Ok(LockSettings::default()) };
    let dto::DefaultRetention { days, mode, years } = rule.default_retention.clone().unwrap_or_default();
    let Some(mode) = mode.and_then(|it| parse_mode(it.as_str())).filter(|_| days.is_some() != years.is_some()) else {
        let text = "A default retention needs the mode GOVERNANCE or COMPLIANCE, and either Days or Years.";
        return Err(s3_error!(MalformedXML, "{}", text).into());
    };
    let (days, years) = (days.unwrap_or(0), years.unwrap_or(0));
    if !(1..=365 * YEARS_MAX).contains(&days) && !(1..=YEARS_MAX).contains(&years) {
        return Err(custom(
            StatusCode::BAD_REQUEST,
            "InvalidRetentionPeriod",
            "The period must be from 1 day to 100 years.",
        ));
    }
    Ok(LockSettings { mode: mode.into(), days, years })
}

pub(crate) fn show(settings: LockSettings) -> dto::ObjectLockConfiguration {
    let default_retention = Some(dto::DefaultRetention {
        mode: Some(dto::ObjectLockRetentionMode::from_static(settings.mode().as_str_name())),
        days: Some(settings.days).filter(|it| *it != 0),
        years: Some(settings.years).filter(|it| *it != 0),
    });
    dto::ObjectLockConfiguration {
        object_lock_enabled: Some(dto::ObjectLockEnabled::from_static("Enabled")),
        rule: (settings.mode() != LockMode::NoRetention).then_some(dto::ObjectLockRule { default_retention }),
    }
}

/// `None` unless there are both a valid mode and a date, or neither.
pub(crate) fn parse_retention(mode: Option<&str>, date: Option<Timestamp>) -> Option<Lock> {
    match (mode.filter(|it| !it.is_empty()), date) {
        (None, None) => Some(Lock::default()),
        (mode, date) => Some(Lock { mode: parse_mode(mode?)?.into(), until_ms: milliseconds_of(date?), is_held: None }),
    }
}

/// The lock that the headers of a request or a response state. Its date may have passed.
pub(crate) fn of_headers(headers: &HeaderMap) -> Result<Option<Lock>> {
    let [mode, date, hold] =
        [MODE_HEADER, DATE_HEADER, HOLD_HEADER].map(|name| header(headers, name).filter(|it| !it.is_empty()));
    let date = date.map(|it| Timestamp::parse(TimestampFormat::DateTime, it)).transpose();
    let retention = date.ok().and_then(|date| parse_retention(mode, date)).ok_or_else(|| {
        s3_error!(InvalidArgument, "A retention needs both the mode GOVERNANCE or COMPLIANCE, and an ISO 8601 date.")
    })?;
    let is_held = hold.and_then(parse_hold);
    require!(is_held.is_some() == hold.is_some(), InvalidArgument, "A legal hold must be ON or OFF.");
    Ok(Some(Lock { is_held, ..retention }).filter(|it| *it != Lock::default()))
}

/// The lock of a new version. Years are those of the calendar.
pub(crate) fn with_default(given: Option<Lock>, settings: Option<LockSettings>, now_ms: i64) -> Option<Lock> {
    let lock = given.unwrap_or_default();
    let Some(default) = settings.filter(|it| it.mode() != LockMode::NoRetention && !lock.has_retention()) else {
        return given;
    };
    let days = i64::from(default.days) + days_in(default.years, now_ms).unwrap_or(366 * i64::from(default.years));
    Some(Lock { mode: default.mode, until_ms: now_ms.saturating_add(days.saturating_mul(DAY_MS)), ..lock })
}

/// A year from February 29 ends on March 1.
fn days_in(years: i32, now_ms: i64) -> Option<i64> {
    let first = OffsetDateTime::from_unix_timestamp(now_ms / 1000).ok()?.date().replace_day(1).ok()?;
    Some((first.replace_year(first.year().checked_add(years)?).ok()? - first).whole_days())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_default_in_years_includes_leap_days() {
        let settings = LockSettings { mode: LockMode::Compliance.into(), days: 0, years: 1 };
        for (start, end) in [("2027-02-28", "2028-02-28"), ("2027-03-01", "2028-03-01"), ("2028-02-29", "2029-03-01")] {
            let now = Timestamp::parse(TimestampFormat::DateTime, &format!("{start}T12:00:00Z")).unwrap();
            let lock = with_default(None, Some(settings), milliseconds_of(now)).unwrap();
            assert_eq!(date_text(&lock).unwrap(), format!("{end}T12:00:00.000Z"));
        }
    }
}
