//! Wall-clock time, as certificates count it.

use std::time::{Duration, SystemTime};

/// The end of the year 9999, the last second that X.509 and RFC 3339 can express.
const TIME_S_MAX: i64 = 253_402_300_799;

/// Nanoseconds since the Unix epoch.
#[must_use]
pub fn now_ns() -> i64 {
    i64::try_from(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos()).unwrap_or(i64::MAX)
}

/// Milliseconds since the Unix epoch.
#[must_use]
pub fn now_ms() -> i64 {
    now_ns() / 1_000_000
}

/// Seconds since the Unix epoch.
#[must_use]
pub fn now_s() -> i64 {
    now_ns() / 1_000_000_000
}

pub(crate) fn since_epoch(time_s: i64) -> Duration {
    Duration::from_secs(time_s.clamp(0, TIME_S_MAX).unsigned_abs())
}

/// A time in RFC 3339, in UTC.
#[must_use]
pub fn show_time(time_s: i64) -> String {
    humantime::format_rfc3339_seconds(SystemTime::UNIX_EPOCH + since_epoch(time_s)).to_string()
}
