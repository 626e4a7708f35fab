//! An address argument, and the volume or mount that it stands for (decision 11).

use std::ffi::OsString;
use std::fs::{File, Metadata};
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use clap::builder::{PathBufValueParser, TypedValueParser};
use holdfast_admin::Admin;
use holdfast_client::FileSystem;
use holdfast_client_fuse::source::Source;
use holdfast_common::InodeId;
use holdfast_common::limits::NAME_BYTES_MAX;
use holdfast_control::{Address, ShortForm, VolumeAddress};
use holdfast_proto::snapshots::{DIRECTORY_NAME, INDEX_TAG, tag_of};
use holdfast_volume::as_path;

use super::admin::{AdminArgs, connect};
use crate::identity::MountIdentity;

/// Help for an argument that names a volume.
pub(crate) const VOLUME: &str = "Volume: its name, its mount point, or [HOST]:/VOLUME";

pub(crate) const VOLUME_OR_ALL: &str = "Volume: its name, a path on its mount, or [HOST]:/VOLUME [default: all]";

/// Help for an argument that names a file or directory.
pub(crate) const PATH: &str = "[[HOST]:/]VOLUME[/PATH], or a path on a mount that starts with '/' or '.'";

pub(crate) const PATH_OR_ALL: &str = "[[HOST]:/]VOLUME[/PATH], or a path on a mount [default: all volumes]";

#[derive(clap::Args, Debug)]
pub(crate) struct PlaceArg {
    #[arg(value_name = "PATH", help = PATH)]
    pub(crate) path: Location,
}

/// The text of an [`Address`], and the command's short form.
#[derive(Clone, Debug)]
pub(crate) struct Location {
    text: PathBuf,
    short: ShortForm,
    /// A local path outside the mounts is a [`BadArgument`].
    is_strict: bool,
}

/// The context of a usage error that the text alone does not show.
#[derive(Debug, thiserror::Error)]
#[error("invalid value '{}'", .0.display())]
pub(crate) struct BadArgument(pub(crate) PathBuf);

impl From<OsString> for Location {
    fn from(text: OsString) -> Self {
        Self { text: text.into(), short: ShortForm::VolumePath, is_strict: false }
    }
}

/// A directory or bind-mounted file of a volume, and the names that lead on from it.
pub(crate) struct Route {
    pub(crate) source: Source,
    pub(crate) start: InodeId,
    /// The directory on its mount.
    pub(crate) mounted: Option<PathBuf>,
    pub(crate) names: PathBuf,
}

impl Location {
    /// A parser for which it is a usage error if an address is malformed, or fails the command's `check`.
    pub(crate) fn parser<T: 'static>(
        short: ShortForm,
        check: fn(&str) -> Result<T>,
    ) -> impl TypedValueParser<Value = Self> {
        PathBufValueParser::new().try_map(move |text| {
            if let Address::Volume(it) = Address::parse(&text, short)? {
                // For a command on whole volumes, `Self::volume` judges the path of a full address.
                let path = if short == ShortForm::HostVolume && is_full(&text) { PathBuf::new() } else { it.path };
                check(&format!(":/{}/{}", it.volume, path.display()))?;
            }
            anyhow::Ok(Self { text, short, is_strict: true })
        })
    }

    pub(crate) fn text(&self) -> &Path {
        &self.text
    }

    fn with_text(&self, parts: &[&[u8]]) -> Self {
        Self { text: as_path(&parts.concat()).into(), ..self.clone() }
    }

    /// Splits `DIRECTORY/.snapshots/NAME[/PATH]` into the directory, the name, and `DIRECTORY[/PATH]`.
    pub(crate) fn split_snapshot(&self) -> Option<(Self, String, Self)> {
        let (text, index) = (self.text.as_os_str().as_encoded_bytes(), [b"/", DIRECTORY_NAME, b"/"].concat());
        let text = [if text.starts_with(&index[1..]) { &b"./"[..] } else { b"" }, text].concat();
        let (top, rest) = text.split_at(text.windows(index.len()).position(|it| it == index)?);
        let name = rest[index.len()..].split(|byte| *byte == b'/').next().filter(|it| !it.is_empty())?;
        let (top, below) = (if top.is_empty() { b"/" } else { top }, &rest[index.len() + name.len()..]);
        Some((self.with_text(&[top]), String::from_utf8(name.to_vec()).ok()?, self.with_text(&[top, below])))
    }

    /// Splits an address into its volume and an S3 key, if that is no ordinary path.
    pub(crate) fn split_key(&self) -> Option<(Self, PathBuf)> {
        let text = self.text.to_str().filter(|it| !it.starts_with(['/', '.']))?.trim_end_matches('/');
        let has_hosts = text.split_once('/')?.0.ends_with(':');
        let (end, _) = text.match_indices('/').nth(usize::from(has_hosts))?;
        let (volume, key) = (self.with_text(&[&text.as_bytes()[..end]]), &text[end + 1..]);
        let is_odd = key.split('/').any(|name| matches!(name, "" | "." | "..") || name.len() > NAME_BYTES_MAX);
        (is_odd && key != "." && matches!(volume.address(), Ok(Address::Volume(_)))).then(|| (volume, key.into()))
    }

    pub(crate) fn address(&self) -> Result<Address> {
        Address::parse(&self.text, self.short).with_context(|| self.text.display().to_string())
    }

    /// For a command that works only through a mount, where `a/b` cannot name a volume.
    pub(super) fn local_address(&self) -> Result<Address> {
        Self { short: ShortForm::LocalPath, ..self.clone() }.address()
    }

    /// Advice for a short address that may be meant as a relative path. It does not touch the mount, which may hang.
    pub(super) fn relative_hint(&self) -> Option<String> {
        let is_short =
            matches!(self.address().ok()?, Address::Volume(it) if it.volmgr.is_none()) && !is_full(&self.text);
        let (here, mounts) = (std::env::current_dir().ok()?, holdfast_client_fuse::mounted_volumes().ok()?);
        (is_short && mounts.iter().any(|it| here.starts_with(&it.point))).then(|| {
            format!("'{0}' was read as VOLUME[/PATH]; for a path on this mount, write './{0}'", self.text.display())
        })
    }

    /// A mount names its own volume managers.
    pub(crate) async fn route(&self, default: &str) -> Result<Route> {
        match self.address()? {
            Address::Volume(VolumeAddress { volmgr, volume, path }) => {
                let source = Source { volmgr: volmgr.unwrap_or_else(|| default.to_owned()), volume };
                Ok(Route { source, start: InodeId::ROOT, mounted: None, names: path })
            }
            Address::Local(path) => {
                let absolute = std::path::absolute(&path).context("cannot find the current directory")?;
                let route = tokio::task::spawn_blocking(move || through_mount(&absolute)).await?;
                let (route, volume_id) = if self.is_strict {
                    route.with_context(|| BadArgument(path.clone()))?
                } else {
                    route.with_context(|| path.display().to_string())?
                };
                ensure!(
                    route.names.iter().all(|name| name != ".."),
                    "{}: the path must not contain '..'",
                    path.display()
                );
                let identity = MountIdentity::of_command(&route.source.volume);
                Ok(Route { source: route.source.renamed(Some(volume_id), &identity).await?, ..route })
            }
        }
    }

    /// The volume, for a command that does not work on parts of one.
    pub(crate) async fn volume(&self, default: &str, access: Access) -> Result<Source> {
        let Route { source, start, mounted, names } = Box::pin(self.route(default)).await?;
        let is_short = mounted.is_none() && !is_full(&self.text);
        if access == Access::Change || is_short {
            // `NAME/` may be a local directory, or `NAME/$UNSET`.
            let has_slash =
                is_short && self.short == ShortForm::VolumePath && self.text.as_os_str() != source.volume.as_str();
            let (text, volume) = (self.text.display(), &source.volume);
            ensure!(
                start == InodeId::ROOT && names.as_os_str().is_empty() && !has_slash,
                "{text} is a path within volume '{volume}', but this command works on whole volumes"
            );
        }
        Ok(source)
    }

    /// A connection to the volume's cluster, and the volume's name.
    pub(crate) async fn connect(&self, args: &AdminArgs, access: Access) -> Result<(Admin, String)> {
        let Source { volmgr, volume } = self.volume(&args.volmgr(), access).await?;
        Ok((connect(&volmgr).await?, volume))
    }
}

/// What a command does with a whole volume.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    /// Any full address or path on a mount stands for its volume.
    Inspect,
    /// Only the root does, so that nobody deletes or exposes more than they have named.
    Change,
}

/// Rewrites a mount point or a full address as `HOST/VOLUME`. The short forms stay as they are.
pub(crate) async fn host_and_volume(text: &str, default: &str) -> Result<String> {
    if !text.starts_with(['/', '.']) && !text.contains(":/") {
        return Ok(text.to_owned());
    }
    let Source { volmgr, volume } = Location { text: text.into(), short: ShortForm::HostVolume, is_strict: false }
        .volume(default, Access::Change)
        .await?;
    Ok(format!("{volmgr}/{volume}"))
}

fn is_full(text: &Path) -> bool {
    matches!(Address::parse(text, ShortForm::LocalPath), Ok(Address::Volume(_)))
}

/// The full address in an argument that is otherwise a local path. An existing file of that name goes first.
pub(crate) fn full_address(text: &Path) -> Option<VolumeAddress> {
    match Address::parse(text, ShortForm::LocalPath) {
        Ok(Address::Volume(address)) if text.symlink_metadata().is_err() => Some(address),
        _ => None,
    }
}

/// Asks the mount that has this path. The name in its source may be another volume's by now.
pub(crate) fn volume_id(path: &Path) -> Result<u64> {
    holdfast_client_fuse::volume_id(path).context("the mount does not identify its volume")
}

/// The route, with the names in the mount's source, and the id of its volume.
pub(super) fn through_mount(path: &Path) -> Result<(Route, u64)> {
    let (directory, found) = deepest_directory(path)?;
    refuse_false_snapshots(directory)?;
    let (directory, found) = mounted_file(path)?.map_or((directory, found), |file| (path, file));
    let source = Source::of_device(found.dev())?.context("not on a mounted Holdfast volume")?;
    // With asyncdirs, the table may not have the directory yet. Without the right to open it, that is not waited for.
    if found.is_dir() {
        let _ = File::open(directory).and_then(|directory| directory.sync_all());
    }
    let (start, names) =
        (holdfast_client_fuse::inode_of(directory, found.ino())?, path.strip_prefix(directory)?.into());
    Ok((Route { source, start, mounted: Some(directory.into()), names }, volume_id(directory)?))
}

/// Whether a mounted directory is this inode. Older kernels show no birth time, so the change time is compared.
pub(crate) async fn is_same(mounted: PathBuf, fs: &FileSystem, inode: InodeId) -> Result<bool> {
    let changed_ns = async |path: PathBuf| {
        let found = tokio::task::spawn_blocking(move || path.metadata()).await??;
        anyhow::Ok(found.ctime().saturating_mul(1_000_000_000).saturating_add(found.ctime_nsec()))
    };
    let (before_ns, stored_ns) = (changed_ns(mounted.clone()).await?, fs.get_attributes(inode).await?.ctime_ns);
    Ok((before_ns..=changed_ns(mounted).await?).contains(&stored_ns))
}

/// Refuses a symbolic link at or below a stored `.snapshots`. It would take that name out of the path before a session checks it.
pub(super) fn refuse_false_snapshots(directory: &Path) -> Result<()> {
    for (path, parent) in directory.ancestors().zip(directory.ancestors().skip(1)) {
        let name = as_path(DIRECTORY_NAME);
        if path.ends_with(name)
            && Source::of_device(parent.metadata()?.dev())?.is_some()
            && tag_of(InodeId(path.symlink_metadata()?.ino())) != INDEX_TAG
        {
            let stays = directory.canonicalize()?.starts_with(parent.canonicalize()?.join(name));
            ensure!(stays, "{path:?} is an ordinary entry that leads elsewhere, and has no snapshots");
        }
    }
    Ok(())
}

/// A file of a volume that is bind-mounted at the path. The directory above says nothing about it.
fn mounted_file(path: &Path) -> Result<Option<Metadata>> {
    let is_mounted =
        || path.canonicalize().and_then(|it| holdfast_client_fuse::mounted_at(&it)).is_ok_and(|it| it.is_some());
    let Some(file) = path.symlink_metadata().ok().filter(|it| it.is_file() && is_mounted()) else { return Ok(None) };
    ensure!(file.nlink() == 1, "the bind-mounted file has {} names; give its path in the volume", file.nlink());
    Ok(Some(file))
}

fn deepest_directory(path: &Path) -> Result<(&Path, Metadata)> {
    for above in path.ancestors() {
        match above.metadata() {
            Ok(found) if found.is_dir() => return Ok((above, found)),
            Err(error) if !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => bail!(error),
            _ => {}
        }
    }
    bail!("no such file or directory")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_first_character_decides_between_a_mount_and_a_volume() {
        let at = |text: &str| Location::from(OsString::from(text));
        let found = at("src//a/./b/").route("").await.unwrap();
        assert_eq!((found.source.volume.as_str(), found.names.to_str()), ("src", Some("a/b")));
        for (text, reason) in [
            ("./src", "not on a mounted"),
            ("/no/such", "not on a mounted"),
            ("v/..", "'..'"),
            ("", "empty"),
            ("v/a", "whole volumes"),
            ("v/", "whole volumes"),
            ("v/.", "whole volumes"),
        ] {
            assert!(
                format!("{:#}", at(text).volume("", Access::Inspect).await.unwrap_err()).contains(reason),
                "{text}"
            );
        }
    }
}
