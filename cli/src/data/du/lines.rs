//! The output of `holdfast du`: lines as in du(1), or a JSON array.

use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};

use anyhow::Result;
use holdfast_proto::search::Grouping;
use holdfast_proto::search::grouping::By;
use holdfast_proto::volume::Usage;
use serde_json::{Value, json};

use super::DuArgs;
use crate::common::output::{show_path, with_given_path};
use crate::common::owners::{group_name, user_name};
use crate::stdio;

/// The subject of a line.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Label {
    Path(PathBuf),
    Group(By, u32),
}

impl Label {
    fn text(&self) -> PathBuf {
        match *self {
            Self::Path(ref path) => path.clone(),
            Self::Group(By::Owner, uid) => user_name(uid).into(),
            Self::Group(By::Group, gid) => group_name(gid).into(),
            Self::Group(By::Age, days) => Grouping::age_name(days).into(),
        }
    }

    fn add_to(&self, mut row: Value) -> Value {
        let (key, number) = match *self {
            Self::Path(ref path) => return with_given_path(row, path),
            Self::Group(By::Owner, uid) => ("uid", uid),
            Self::Group(By::Group, gid) => ("gid", gid),
            Self::Group(By::Age, days) => ("unused_days", days),
        };
        (row[key], row["name"]) = (number.into(), self.text().to_string_lossy().into());
        row
    }
}

/// Unwritten lines, or the elements of a JSON array.
pub(super) struct Lines<'a> {
    args: &'a DuArgs,
    on_terminal: bool,
    text: Vec<u8>,
}

impl<'a> Lines<'a> {
    pub(super) fn new(args: &'a DuArgs) -> Self {
        Self { args, on_terminal: std::io::stdout().is_terminal(), text: Vec::new() }
    }

    /// The figure that the options choose.
    pub(super) fn number(&self, usage: Usage) -> u64 {
        match self.args {
            args if args.inodes => usage.inodes_count,
            args if args.store => usage.store_bytes,
            args if args.bytes || args.apparent_size => usage.apparent_bytes,
            _ => usage.allocated_bytes,
        }
    }

    pub(super) fn add_path(&mut self, path: &Path, usage: Usage) {
        self.add(&Label::Path(path.into()), usage, None);
    }

    /// With an `earlier` usage, the figure is the difference.
    pub(super) fn add(&mut self, label: &Label, usage: Usage, earlier: Option<Usage>) {
        let args = self.args;
        if args.admin.json {
            let mut row = label.add_to(self.json_of(usage));
            earlier.into_iter().for_each(|it| row["earlier"] = self.json_of(it));
            let separator = if self.text.is_empty() { "" } else { "," };
            return self.text.extend_from_slice(format!("{separator}{row}").as_bytes());
        }
        let (now, then) = (self.number(usage), earlier.map(|it| self.number(it)));
        let sign = then.map_or("", |then| if now < then { "-" } else { "+" });
        let number = now.abs_diff(then.unwrap_or(0));
        let unit = match args {
            args if args.inodes || args.bytes => 1,
            args if args.mebibytes => 1 << 20,
            _ => 1024,
        };
        let figure = if args.human_readable { abbreviated(number) } else { number.div_ceil(unit).to_string() };
        let name = label.text();
        let escaped = self.on_terminal.then(|| show_path(&name));
        self.text.extend_from_slice(format!("{sign}{figure}\t").as_bytes());
        self.text.extend_from_slice(escaped.as_ref().map_or(name.as_os_str().as_encoded_bytes(), String::as_bytes));
        self.text.push(if args.null { 0 } else { b'\n' });
    }

    fn json_of(&self, Usage { allocated_bytes, apparent_bytes, inodes_count, store_bytes }: Usage) -> Value {
        let mut row =
            json!({ "inodes": inodes_count, "allocated_bytes": allocated_bytes, "apparent_bytes": apparent_bytes });
        if self.args.store {
            row["store_bytes"] = store_bytes.into();
        }
        row
    }

    /// Writes the lines so far, unless they are JSON.
    pub(super) fn flush(&mut self) -> Result<()> {
        if self.args.admin.json { Ok(()) } else { stdio::write(std::mem::take(&mut self.text)).map(drop) }
    }

    pub(super) fn finish(self) -> Result<()> {
        stdio::write(if self.args.admin.json { [&b"["[..], &self.text, b"]\n"].concat() } else { self.text }).map(drop)
    }
}

/// Rounds up, in the form that `sort -h` reads.
fn abbreviated(number: u64) -> String {
    let mut units = (1..).zip("KMGTPE".chars()).map(|(power, letter)| (1024_u64.pow(power), letter));
    let fitting = units.find(|(unit, _)| number >= 1024 && number.div_ceil(*unit) < 1024);
    let Some((unit, letter)) = fitting else { return number.to_string() };
    match (u128::from(number) * 10).div_ceil(unit.into()) {
        tenths @ ..100 => format!("{}.{}{letter}", tenths / 10, tenths % 10),
        _ => format!("{}{letter}", number.div_ceil(unit)),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn abbreviated_sizes_round_up() {
        let sizes = [0, 1023, 1024, 1025, 10_239, 10_241, (1 << 20) - 1, u64::MAX];
        assert_eq!(sizes.map(super::abbreviated), ["0", "1023", "1.0K", "1.1K", "10K", "11K", "1.0M", "16E"]);
    }
}
