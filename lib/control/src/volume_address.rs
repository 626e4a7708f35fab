//! The address of a volume or of a path in it, as commands and configuration files give it (decision 11). Pure.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use crate::addresses::{Addresses, BadAddress};

/// A place in a volume. Only its text decides on the kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Address {
    /// A path on a mount. It starts with `/` or `.`.
    Local(PathBuf),
    /// `[HOST[:PORT],...]:/VOLUME[/PATH]`, or a short form.
    Volume(VolumeAddress),
}

/// A volume, and a path from its root.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VolumeAddress {
    /// `None` for the default cluster.
    pub volmgr: Option<String>,
    /// Its name.
    pub volume: String,
    /// Relative, and without `.`, `..` or empty names.
    pub path: PathBuf,
}

/// What a command takes `a/b` for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShortForm {
    /// `VOLUME[/PATH]`.
    VolumePath,
    /// `[HOST/]VOLUME`.
    HostVolume,
    /// A relative path on a mount.
    LocalPath,
}

/// A text that is not an [`Address`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    /// The volume managers are malformed.
    #[error(transparent)]
    Hosts(#[from] BadAddress),
    /// There is no volume name where one must be.
    #[error("the volume name is empty or invalid; expected [HOST[:PORT],...]:/VOLUME[/PATH]")]
    Volume,
    /// It would depend on symbolic links, which are not followed.
    #[error("the path must not contain '..'")]
    Parent,
}

/// The part of an address before the first slash, without the colon of `HOST:/VOLUME`. An IPv6 address may end in one.
#[must_use]
pub fn volmgrs_of(hosts: &str) -> &str {
    hosts.strip_suffix(':').filter(|_| hosts.parse::<Addresses>().is_err()).unwrap_or(hosts)
}

impl Address {
    /// Reads any form.
    pub fn parse(text: impl AsRef<OsStr>, short: ShortForm) -> Result<Self, AddressError> {
        let (bytes, mut names) = (text.as_ref().as_bytes(), Path::new(&text).iter());
        let slash = bytes.iter().position(|byte| *byte == b'/');
        let is_full = slash.is_some_and(|slash| bytes[..slash].ends_with(b":"));
        if matches!(bytes, [b'/' | b'.', ..]) || (short == ShortForm::LocalPath && !is_full) {
            return Ok(Self::Local(text.as_ref().into()));
        }
        let mut next = || names.next().and_then(OsStr::to_str).ok_or(AddressError::Volume);
        let has_hosts = is_full || (short == ShortForm::HostVolume && slash.is_some());
        let volmgr = if has_hosts { Some(volmgrs_of(next()?)).filter(|hosts| !hosts.is_empty()) } else { None };
        volmgr.map(str::parse::<Addresses>).transpose()?;
        let volume = next()?.to_owned();
        if volume.starts_with('.') || volume.contains([':', ',']) {
            return Err(AddressError::Volume);
        }
        if names.clone().any(|name| name == "..") {
            return Err(AddressError::Parent);
        }
        Ok(Self::Volume(VolumeAddress { volmgr: volmgr.map(str::to_owned), volume, path: names.collect() }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn meanings(text: &str) -> [String; 3] {
        [ShortForm::VolumePath, ShortForm::HostVolume, ShortForm::LocalPath].map(|short| {
            match Address::parse(text, short) {
                Ok(Address::Local(_)) => "local".to_owned(),
                Ok(Address::Volume(it)) => {
                    format!("{}|{}|{}", it.volmgr.unwrap_or_default(), it.volume, it.path.display())
                }
                Err(_) => "invalid".to_owned(),
            }
        })
    }

    #[test]
    fn only_the_short_forms_depend_on_the_command() {
        assert_eq!(meanings("a"), ["|a|", "|a|", "local"]);
        assert_eq!(meanings("a/b"), ["|a|b", "a|b|", "local"]);
        assert_eq!(meanings("h:7/v"), ["invalid", "h:7|v|", "local"]);
        for (text, meaning) in [
            ("/mnt/a", "local"),
            ("./h:/v", "local"),
            (":/v", "|v|"),
            ("a,b:7:/v//x/./y:/", "a,b:7|v|x/y:"),
            ("[::1]:/v", "[::1]|v|"),
            ("fd::/v", "fd::|v|"),
            (":/", "invalid"),
            ("a b:/v", "invalid"),
            (":/v/../w", "invalid"),
        ] {
            assert_eq!(meanings(text), [meaning; 3], "{text}");
        }
    }
}
