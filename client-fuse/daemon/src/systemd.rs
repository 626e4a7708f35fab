//! The place of mounts in systemd's shutdown (decision 11). Without systemd, nothing here has an effect.

pub mod guard;
pub(crate) mod scope;

use std::os::unix::ffi::OsStrExt as _;
use std::path::{Component, Path, PathBuf};

/// As `systemd-escape --path --suffix=mount`; see systemd.unit(5).
pub fn unit_name(point: &Path) -> String {
    let names = point.components().filter(|component| matches!(component, Component::Normal(_)));
    let escape = |(index, &byte): (usize, &u8)| match byte {
        b'/' => "-".to_owned(),
        b'.' if index > 0 => ".".to_owned(),
        b'0'..=b'9' | b'A'..=b'Z' | b'a'..=b'z' | b':' | b'_' => char::from(byte).to_string(),
        _ => format!("\\x{byte:02x}"),
    };
    let name: String = names.collect::<PathBuf>().as_os_str().as_bytes().iter().enumerate().map(escape).collect();
    format!("{}.mount", if name.is_empty() { "-" } else { &name })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected names are those of systemd-escape 252.
    #[test]
    fn units_are_named_as_systemd_names_them() {
        for (point, unit) in [
            ("/mnt/photos", "mnt-photos.mount"),
            ("//mnt/my files/a-b/", r"mnt-my\x20files-a\x2db.mount"),
            ("/.a/.b:c_é", r"\x2ea-.b:c_\xc3\xa9.mount"),
            ("/", "-.mount"),
        ] {
            assert_eq!(unit_name(Path::new(point)), unit);
        }
    }
}
