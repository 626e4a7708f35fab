//! Sizes, durations, counts and paths as messages show them.

use std::ffi::OsStr;
use std::fmt::Debug;
use std::path::Path;
use std::time::Duration;

const UNITS: [(char, u32); 6] = [('K', 10), ('M', 20), ('G', 30), ('T', 40), ('P', 50), ('E', 60)];
const TIMES: [(&str, u64); 4] = [("d", 86_400), ("h", 3_600), ("min", 60), ("s", 1)];

/// A path, or other text, as one word that can be pasted into a shell.
pub fn shell_quoted(word: impl AsRef<OsStr>) -> String {
    let text = word.as_ref().to_string_lossy();
    let is_plain = text.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '/' | '.' | '-' | '_' | ':' | ','));
    if is_plain { text.into_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

/// A path on one line: backslashes, control characters and invalid UTF-8 are escaped.
pub fn show_path(path: &Path) -> String {
    let mut text = String::new();
    for chunk in path.as_os_str().as_encoded_bytes().utf8_chunks() {
        for it in chunk.valid().chars() {
            if it.is_control() || it == '\\' { text.extend(it.escape_default()) } else { text.push(it) }
        }
        text.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    text
}

/// A size in binary units, with one decimal below ten.
pub fn show_size(bytes: u64) -> String {
    let Some((letter, shift)) = UNITS.iter().rev().find(|(_, shift)| bytes >= 1 << shift) else {
        return format!("{bytes} B");
    };
    let whole = bytes >> shift;
    if whole >= 10 {
        return format!("{whole} {letter}iB");
    }
    let tenths = ((bytes - (whole << shift)) >> (shift - 10)) * 10 / 1024;
    format!("{whole}.{tenths} {letter}iB")
}

/// A duration in its largest unit and the next.
pub fn show_duration(duration: Duration) -> String {
    let seconds = duration.as_secs();
    let largest = TIMES.iter().position(|(_, unit)| seconds >= *unit).unwrap_or(TIMES.len() - 1);
    let (name, unit) = TIMES[largest];
    let rest = TIMES.get(largest + 1).map(|(name, smaller)| (seconds % unit / smaller, name));
    match rest.filter(|(count, _)| *count > 0) {
        Some((count, smaller)) => format!("{} {name} {count} {smaller}", seconds / unit),
        None => format!("{} {name}", seconds / unit),
    }
}

/// [`show_duration`] for milliseconds.
pub fn show_ms(ms: u64) -> String {
    show_duration(Duration::from_millis(ms))
}

/// The name of an enum's variant in lower case.
pub fn word(variant: impl Debug) -> String {
    format!("{variant:?}").to_lowercase()
}

/// "1 disk" or "2 disks".
pub fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Rate and remaining time, as the end of a sentence; empty while the rate is unknown.
pub fn rate_and_eta(left_bytes: u64, bytes_per_s: u64) -> String {
    let Some(seconds) = left_bytes.checked_div(bytes_per_s) else { return String::new() };
    format!(", {}/s, ETA {}", show_size(bytes_per_s), show_duration(Duration::from_secs(seconds)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_remaining_time_is_shown_once_the_rate_is_known() {
        assert_eq!([rate_and_eta(700, 0), rate_and_eta(700, 100)], ["", ", 100 B/s, ETA 7 s"]);
    }
}
