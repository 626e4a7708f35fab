//! Text for people and from them: sizes, durations, tables.

use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;

pub(crate) use holdfast_admin::text::{show_duration, show_size};
use serde_json::Value;

/// A text that is not a size.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid size '{0}' (examples: 500M, 10GiB, 1.5T)")]
pub(crate) struct NoSize(String);

/// Reads a positive size such as 4096, 500M, 10Gi, 10 GiB or 1.5T. All units are powers of 1024, KB and GB included.
pub(crate) fn parse_size(text: &str) -> Result<u64, NoSize> {
    let size = parse_size::Config::new().with_binary().parse_size(text);
    size.ok().filter(|size| *size > 0).ok_or_else(|| NoSize(text.to_owned()))
}

/// Reads a size, or 0, `none` or `unlimited`, which give 0.
pub(crate) fn parse_quota(text: &str) -> Result<u64, NoSize> {
    let is_none = ["0", "none", "unlimited"].iter().any(|word| text.eq_ignore_ascii_case(word));
    if is_none { Ok(0) } else { parse_size(text) }
}

/// A text that is not a duration.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid duration '{0}' (whole seconds; examples: 30s, 10min, 1h30m, 1w, 0)")]
pub(crate) struct NoDuration(String);

/// Reads a duration such as 30s, 5m, 30min, 1h30m or 1w. Only 0 needs no unit.
///
/// Two forms that humantime accepts are refused: `30M`, which it reads as months, and fractions of a second, which a setting
/// could round to 0 and so to "never".
pub(crate) fn parse_duration(text: &str) -> Result<Duration, NoDuration> {
    let duration = humantime::parse_duration(text).ok();
    duration.filter(|time| time.subsec_nanos() == 0 && !text.contains('M')).ok_or_else(|| NoDuration(text.to_owned()))
}

/// A path that can be pasted into a shell.
pub(crate) fn shell_quoted(path: &Path) -> String {
    let text = path.to_string_lossy();
    let is_plain = text.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '/' | '.' | '-' | '_'));
    if is_plain { text.into_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

/// A path on one line: backslashes, control characters and invalid UTF-8 are escaped.
pub(crate) fn show_path(path: &Path) -> String {
    let mut text = String::new();
    for chunk in path.as_os_str().as_encoded_bytes().utf8_chunks() {
        for it in chunk.valid().chars() {
            if it.is_control() || it == '\\' { text.extend(it.escape_default()) } else { text.push(it) }
        }
        text.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    text
}

/// Adds a path from a volume's root to a JSON object, with a leading slash. Unless it is UTF-8, `KEY_hex` has its exact bytes.
pub(crate) fn with_path(mut object: Value, key: &str, path: &Path) -> Value {
    let path = Path::new("/").join(path);
    object[key] = path.to_string_lossy().into();
    if path.to_str().is_none() {
        object[format!("{key}_hex")] = hex::encode(path.as_os_str().as_encoded_bytes()).into();
    }
    object
}

/// RFC 3339, in whole seconds.
pub(crate) fn show_time_ns(time_ns: i64) -> String {
    holdfast_security::show_time(time_ns / 1_000_000_000)
}

/// Lines of aligned columns; the first row is the head.
pub(crate) fn table(rows: &[Vec<String>]) -> String {
    let columns = rows.iter().map(Vec::len).max().unwrap_or(0);
    let width = |column: usize| rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count()).max();
    let widths: Vec<usize> = (0..columns).map(|column| width(column).unwrap_or(0)).collect();
    let mut text = String::new();
    for row in rows {
        let mut line = String::new();
        for (cell, width) in row.iter().zip(&widths) {
            let _ = write!(line, "{cell:<width$}  ");
        }
        text.push_str(line.trim_end());
        text.push('\n');
    }
    text
}

/// The same with its head apart.
pub(crate) fn listing<const N: usize>(head: [&str; N], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let head = head.map(str::to_owned).to_vec();
    table(&std::iter::once(head).chain(rows).collect::<Vec<_>>())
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
    fn printed_quotas_and_durations_can_be_typed_back() {
        for bytes in [1, 1536, 10 << 30] {
            assert_eq!(parse_quota(&show_size(bytes)), Ok(bytes));
        }
        assert_eq!(["none", "0", "Unlimited"].map(parse_quota), [Ok(0), Ok(0), Ok(0)]);
        for time in [0, 59, 258, 5_400, 90_000].map(Duration::from_secs) {
            assert_eq!(parse_duration(&show_duration(time)), Ok(time));
        }
    }

    #[test]
    fn sizes_are_shown_short() {
        for (size, text) in
            [(0, "0 B"), (1023, "1023 B"), (1536, "1.5 KiB"), (40 << 30, "40 GiB"), (u64::MAX, "15 EiB")]
        {
            assert_eq!(show_size(size), text);
        }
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

    #[test]
    fn durations_are_shown_in_two_units_at_most() {
        let shown =
            [(0, "0 s"), (59, "59 s"), (300, "5 min"), (258, "4 min 18 s"), (7_205, "2 h"), (90_000, "1 d 1 h")];
        for (seconds, text) in shown {
            assert_eq!(show_duration(Duration::from_secs(seconds)), text);
        }
    }

    #[test]
    fn a_table_aligns_its_columns() {
        let rows = [vec!["NAME".into(), "CODE".into()], vec!["a".into(), "4+2".into()]];
        assert_eq!(table(&rows), "NAME  CODE\na     4+2\n");
    }
}
