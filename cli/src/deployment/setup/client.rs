//! `holdfast setup client`. The entry in fstab comes last, so that it describes a mount that has worked.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use holdfast_client_fuse::source::parts_of;
use holdfast_client_fuse::{mount_points, mounted_at};
use holdfast_client_fuse_daemon::mounting::directory_at;
use holdfast_control::Volmgrs;
use holdfast_process::identity::{self, MountIdentity};
use holdfast_process::systemd;
use holdfast_proto::control::ShowVolumeRequest;
use holdfast_security::Credential;
use holdfast_volume::{Opener, SessionKind};
use serde_json::json;

use super::steps::{Steps, create_file, execute, is_empty, systemctl, warn_of_broken_paths};

const FSTAB: &str = "/etc/fstab";
const TYPE: &str = "fuse.holdfast";

#[derive(Args, Debug)]
pub(super) struct ClientArgs {
    /// Volume managers, volume name and optional subdirectory
    #[arg(value_name = "HOST[:PORT][,HOST...]/VOLUME[/SUBDIR]")]
    source: String,
    /// Mount point; created if missing
    #[arg(value_name = "DIR")]
    target: PathBuf,
    /// Mount options in addition to _netdev and nofail, such as noatime; see 'holdfast mount --help'
    #[arg(short = 'o', value_name = "OPTIONS", value_delimiter = ',')]
    options: Vec<String>,
}

pub(super) async fn run(ClientArgs { source, target, options }: ClientArgs, mut steps: Steps) -> Result<()> {
    let (volmgrs, volume, directory) = parts_of(&source).context("invalid source: expected HOST[,HOST...]/VOLUME")?;
    ensure!(!options.iter().any(|it| it.starts_with("credential=")), "give the credential with --credential");
    let default = Path::new(identity::MOUNTS_DIRECTORY).join(format!("{volume}.pem"));
    let given = identity::named().filter(|path| path != Path::new(identity::NONE));
    let credential = given.as_deref().map(read_client_credential).transpose()?;
    let installed = credential.as_ref().map_or_else(|| Ok(default.clone()), |it| place_of(it, &default, volume))?;
    let named = (installed != default).then(|| format!("credential={}", installed.display()));
    let options = [vec!["_netdev,nofail".to_owned()], options, Vec::from_iter(named)].concat().join(",");
    let target = target.canonicalize().or_else(|_| std::path::absolute(&target).map(|it| it.components().collect()))?;
    let point = target.to_str().context("the mount point must be UTF-8")?;
    let (is_listed, is_mounted) = (is_listed(&source, point, &options)?, is_mounted(&source, &target)?);
    let identity = given.map_or(MountIdentity::Expected(default), MountIdentity::File);
    Box::pin(check_access(volmgrs, volume, directory, identity)).await?;
    let arguments = ["-t", TYPE, "-o", &options, "--", &source, point];
    execute(mount().args(["--fake", "--no-mtab"]).args(arguments))?;

    if let Some(credential) = credential.filter(|_| !installed.exists())
        && steps.begin(format!("install the credential as {}", installed.display()))
    {
        create_file(&installed, credential.secret_pem(), 0o600)?;
    }
    if !is_mounted && steps.begin(format!("mount {source} at {point}")) {
        std::fs::create_dir_all(&target).with_context(|| format!("cannot create {point}"))?;
        execute(mount().args(arguments))?;
    }
    let line = fstab_line([&source, point, TYPE, &options]);
    if !is_listed && steps.begin(format!("add to {FSTAB}: {line}")) {
        append(Path::new(FSTAB), &line).with_context(|| format!("cannot write {FSTAB}"))?;
    }
    if systemd::is_booted() && steps.begin("reload systemd") {
        systemctl(&["daemon-reload"])?;
    }
    steps.finish(json!({ "mount": point, "fstab": line }), &format!("{point} is mounted, and will be at every boot"))
}

/// As at boot, no variable names a credential.
fn mount() -> Command {
    let mut mount = Command::new("mount");
    mount.env_remove(identity::VARIABLE).env_remove(identity::DIRECTORY_VARIABLE);
    mount
}

fn read_client_credential(path: &Path) -> Result<Credential> {
    let given = Credential::read(path)?;
    ensure!(
        given.claims().client().is_some(),
        "{} is not a client's credential; create one with 'holdfast credential create NAME --volume VOLUME'",
        path.display()
    );
    Ok(given)
}

/// The volume's default file, unless that has a credential of another name. Other mounts may depend on a file, so none is replaced.
fn place_of(given: &Credential, default: &Path, volume: &str) -> Result<PathBuf> {
    let name = &given.claims().name;
    let is_taken = default.exists() && Credential::read(default)?.claims().name != *name;
    // No volume has '@' in its name.
    let place = if is_taken { default.with_file_name(format!("{volume}@{name}.pem")) } else { default.to_owned() };
    ensure!(
        !place.exists() || Credential::read(&place)?.secret_pem() == given.secret_pem(),
        "{} is another credential named '{name}'; give that file with --credential, or replace it first",
        place.display()
    );
    Ok(place)
}

async fn check_access(volmgrs: &str, volume: &str, directory: &str, identity: MountIdentity) -> Result<()> {
    let cluster = volmgrs.parse::<Volmgrs>()?.with_keyring(&identity.keyring()?);
    let found = cluster.look_up(&ShowVolumeRequest { name: volume.to_owned(), volume: 0 }).await;
    let found = found.map_err(holdfast_admin::Error::from)?;
    ensure!(found.name == volume, "the credential is for volume '{}', not '{volume}'", found.name);
    warn_of_broken_paths(&holdfast_admin::Admin::connect(volmgrs, cluster.keyring()).await?, Some(&found)).await;
    let session = Opener::new(SessionKind::Command, volmgrs, volume, identity).open().await?;
    let found = Box::pin(directory_at(&session, volume, directory)).await;
    holdfast_volume::close(&session).await;
    found.map(drop)
}

/// Whether fstab has this entry. Fails if it has another for the mount point.
fn is_listed(source: &str, point: &str, options: &str) -> Result<bool> {
    let listed = holdfast_host::fstab::at(point)?;
    if listed.is_empty() {
        return Ok(false);
    }
    let is_same =
        matches!(&listed[..], [it] if it.source.as_deref() == Some(source) && it.options.as_deref() == Some(options));
    ensure!(is_same, "{FSTAB} has a different entry for {point}; edit or remove it");
    Ok(true)
}

/// Whether the source is mounted there. Fails if mounting it would hide something.
fn is_mounted(source: &str, target: &Path) -> Result<bool> {
    if mounted_at(target)?.is_some_and(|mount| mount.source.to_str().and_then(parts_of) == parts_of(source)) {
        return Ok(true);
    }
    ensure!(!mount_points()?.iter().any(|point| point == target), "something else is mounted at {}", target.display());
    ensure!(
        !target.exists() || is_empty(target)?,
        "{} is not empty, and a mount would hide its files",
        target.display()
    );
    Ok(false)
}

fn fstab_line(fields: [&str; 4]) -> String {
    let escape = |c: char| match c == '\\' || c.is_ascii_whitespace() {
        true => format!("\\{:03o}", u32::from(c)),
        false => c.to_string(),
    };
    fields.map(|field| field.chars().map(escape).collect::<String>()).join(" ") + " 0 0"
}

/// One write to the existing file, which keeps its links and labels.
fn append(path: &Path, line: &str) -> std::io::Result<()> {
    let (mut file, mut former) = (File::options().read(true).append(true).create(true).open(path)?, Vec::new());
    file.read_to_end(&mut former)?;
    let separator = if former.last().is_none_or(|last| *last == b'\n') { "" } else { "\n" };
    file.write_all(format!("{separator}{line}\n").as_bytes())?;
    file.sync_all()
}
