//! Sizes, durations and ports in flags, mount options and the configuration.

use std::ops::RangeInclusive;
use std::time::Duration;

/// Reads a port such as 7420, or a range such as 7420-7429.
pub fn parse_ports(text: &str) -> Result<RangeInclusive<u16>, &'static str> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let ports =
        first.trim().parse().ok().zip(last.trim().parse().ok()).filter(|(first, last)| (1..=*last).contains(first));
    ports.map(|(first, last)| first..=last).ok_or("expected a port or a range of ports (example: 7420-7429)")
}

/// A text that is not a size.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid size '{0}' (examples: 500M, 10GiB, 1.5T)")]
pub struct NoSize(String);

/// Reads a positive size such as 4096, 500M, 10Gi, 10 GiB or 1.5T. All units are powers of 1024, KB and GB included.
pub fn parse_size(text: &str) -> Result<u64, NoSize> {
    let size = parse_size::Config::new().with_binary().parse_size(text);
    size.ok().filter(|size| *size > 0).ok_or_else(|| NoSize(text.to_owned()))
}

/// Reads a size, or 0, `none`, `off` or `unlimited`, which give 0.
pub fn parse_quota(text: &str) -> Result<u64, NoSize> {
    let is_none = ["0", "none", "off", "unlimited"].iter().any(|word| text.eq_ignore_ascii_case(word));
    if is_none { Ok(0) } else { parse_size(text) }
}

/// A text that is not a rate limit.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid limit '{0}': expected {1}, or 'off'")]
pub struct NoLimit(String, &'static str);

/// Reads bytes a second, such as 100M or 100M/s; 0 is unlimited. At the minimum, a request of 1 MiB still fits the longest delay.
pub fn parse_bandwidth(text: &str) -> Result<u64, NoLimit> {
    let rate = parse_quota(text.strip_suffix("/s").unwrap_or(text)).ok().filter(|it| *it == 0 || *it >= 64 << 10);
    rate.ok_or_else(|| NoLimit(text.to_owned(), "bytes per second, at least 64K"))
}

/// Reads operations a second; 0 is unlimited.
pub fn parse_operations(text: &str) -> Result<u64, NoLimit> {
    let rate = text.parse().ok().or_else(|| parse_quota(text).ok().filter(|it| *it == 0));
    rate.ok_or_else(|| NoLimit(text.to_owned(), "a whole number of operations per second"))
}

/// A text that is not a duration.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid duration '{0}' (whole seconds; examples: 30s, 10min, 1h30m, 1w, 0)")]
pub struct NoDuration(String);

/// Reads a duration such as 30s, 5m, 30min, 1h30m or 1w. Only 0 needs no unit.
///
/// Two forms that humantime accepts are refused: `30M`, which it reads as months, and fractions of a second, which a setting
/// could round to 0 and so to "never".
pub fn parse_duration(text: &str) -> Result<Duration, NoDuration> {
    let duration = humantime::parse_duration(text).ok();
    duration.filter(|time| time.subsec_nanos() == 0 && !text.contains('M')).ok_or_else(|| NoDuration(text.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_read_in_powers_of_1024() {
        for (text, size) in [("1", 1), ("4096", 4096), ("10G", 10 << 30), ("10GiB", 10 << 30), ("5kb", 5 << 10)] {
            assert_eq!(parse_size(text), Ok(size), "{text}");
        }
        for text in ["", "G", "-1", "1,5G", "10X", "0", "0.1", "99999999999T", "GG1", "1GG", "none"] {
            assert!(parse_size(text).is_err(), "{text}");
        }
        for (text, size) in [("10 GiB", 10 << 30), ("1.5T", 3 << 39), ("10Gi", 10 << 30), ("1023 B", 1023)] {
            assert_eq!(parse_size(text), Ok(size), "{text}");
        }
    }

    #[test]
    fn every_released_form_of_a_size_keeps_its_value() {
        for (unit, shift) in [("", 0), ("K", 10), ("M", 20), ("G", 30), ("T", 40), ("P", 50), ("E", 60)] {
            for (suffix, number) in ["", "B", "iB"].into_iter().flat_map(|suffix| [1, 15].map(|n| (suffix, n))) {
                let text = format!("0{number}{unit}{suffix}");
                for text in [text.to_lowercase(), text.to_uppercase(), text] {
                    assert_eq!(parse_size(&text), Ok(number << shift), "{text}");
                }
            }
        }
        assert_eq!(parse_size(&u64::MAX.to_string()), Ok(u64::MAX));
    }

    #[test]
    fn durations_are_read_with_their_unit() {
        for (text, seconds) in [("0", 0), ("0s", 0), ("30s", 30), ("5m", 300), ("2h", 7_200), ("1d", 86_400)] {
            assert_eq!(parse_duration(text), Ok(Duration::from_secs(seconds)), "{text}");
        }
        for (text, seconds) in [("30min", 1_800), ("1h30m", 5_400), ("1.5h", 5_400), ("1w", 604_800), ("007d", 604_800)]
        {
            assert_eq!(parse_duration(text), Ok(Duration::from_secs(seconds)), "{text}");
        }
        for text in ["", "5", "m", "-1s", "30M", "1h30", "5ms", "99999999999999999999s", "999999999999999999d"] {
            assert!(parse_duration(text).is_err(), "{text}");
        }
    }
}
