//! Text for people and from them: sizes, durations, tables.

pub(crate) use holdfast_admin::text::{shell_quoted, show_duration, show_path, show_size};
pub(crate) use holdfast_process::units::{NoDuration, NoSize, parse_duration, parse_quota, parse_size};

use std::fmt::Write as _;
use std::path::Path;

use holdfast_proto::volume::Actor;

pub(crate) use holdfast_volume::with_path;

/// The author of a change, such as `ann,uid=1000,host:/mnt`. Clients choose its parts, so control characters are escaped.
pub(crate) fn show_actor(Actor { credential, client, uid, principal }: &Actor) -> String {
    let parts = match uid {
        _ if !principal.is_empty() => vec![format!("s3:{principal}")],
        Some(uid) => vec![credential.clone(), format!("uid={uid}"), client.clone()],
        None => vec![credential.clone(), client.clone()],
    };
    show_path(Path::new(&Vec::from_iter(parts.into_iter().filter(|it| !it.is_empty())).join(",")))
}

/// Adds a path that begins with an operand, as that was written.
pub(crate) fn with_given_path(mut object: serde_json::Value, path: &Path) -> serde_json::Value {
    object["path"] = path.to_string_lossy().into();
    if path.to_str().is_none() {
        object["path_hex"] = hex::encode(path.as_os_str().as_encoded_bytes()).into();
    }
    object
}

/// RFC 3339, in whole seconds.
pub(crate) fn show_time_ns(time_ns: i64) -> String {
    holdfast_security::show_time(time_ns / 1_000_000_000)
}

/// The cells of a table row, from values of any types that implement `Display`.
macro_rules! row {
    ($($cell:expr),+ $(,)?) => { vec![$(ToString::to_string(&$cell)),+] };
}
pub(crate) use row;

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

/// As [`listing`], or the text `empty` if there are no rows.
pub(crate) fn listing_or<const N: usize>(
    head: [&str; N],
    rows: impl IntoIterator<Item = Vec<String>>,
    empty: &str,
) -> String {
    let mut rows = rows.into_iter().peekable();
    if rows.peek().is_none() { empty.to_owned() } else { listing(head, rows) }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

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
