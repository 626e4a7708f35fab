//! Reads the files of processes in `/proc`, whose names need not be UTF-8.

use std::fs;
use std::str::FromStr;

/// The IDs of all processes in this mount's PID namespace.
pub(crate) fn processes() -> impl Iterator<Item = u32> {
    fs::read_dir("/proc").into_iter().flatten().filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
}

/// A process's command and ID.
pub(crate) fn describe(process: u32) -> String {
    let command = fs::read(format!("/proc/{process}/comm")).unwrap_or_default();
    format!("{} ({process})", command.trim_ascii_end().escape_ascii())
}

/// The number in the line of a `status` or `fdinfo` file that begins with `key`.
pub(crate) fn number_in<T: FromStr>(text: &[u8], key: &str) -> Option<T> {
    String::from_utf8_lossy(text).lines().find_map(|line| line.strip_prefix(key))?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mount_of_an_open_file_is_read_from_its_fdinfo() {
        assert_eq!(number_in(b"pos:\t0\nflags:\t02\nmnt_id:\t27\nino:\t5\n", "mnt_id:"), Some(27));
        assert_eq!(number_in::<u64>(b"pos:\t0\n", "mnt_id:"), None);
    }
}
