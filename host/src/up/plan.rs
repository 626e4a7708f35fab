//! Plan of an `up`, checked before anything is changed; and how it is taken back if the first `up` fails.

use std::fs::Permissions;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Component, Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use holdfast_client_fuse::MountPoint;
use holdfast_control::{Address, ShortForm, Volmgrs};
use holdfast_erasure::CodeMode;
use holdfast_process::listen::parse_listen;
use holdfast_storage::DirectoryLock;
use holdfast_volmgr::check_volume_name;

use super::layout::{Layout, Record};
use super::protection::Protection;
use crate::config::{S3Setup, UpArgs};
use crate::features;
use crate::roles::{RoleConfig, RoleKind};

/// Nodes of a first `up` that was not told otherwise.
const METANODES_DEFAULT: u32 = 3;
const DATANODES_DEFAULT: u32 = 6;
const VOLUME_DEFAULT: &str = "demo";

/// A cluster to bring up, in a directory that is ours now.
#[allow(missing_docs, reason = "the names explain them")]
pub struct Plan {
    pub layout: Layout,
    pub record: Record,
    pub args: UpArgs,
    /// Where all other roles listen, each on a free port.
    pub nodes_ip: IpAddr,
    pub volume: String,
    pub s3: S3Setup,
    pub is_secure: bool,
    /// It starts as an open cluster, and is secured before it is ready.
    pub(super) is_to_be_secured: bool,
    pub mount: Option<MountPoint>,
    _lock: DirectoryLock,
    undo: Undo,
}

/// Files and directories to remove if this `up` fails.
struct Undo {
    /// The cluster is made by this `up`.
    first: bool,
    /// The directories made for the cluster and the mount point, the topmost of each.
    made: Vec<PathBuf>,
}

/// Checks everything that can be checked, then claims the directory.
pub(crate) fn prepare(args: &UpArgs) -> Result<Plan> {
    let layout = Layout::new(resolve(&args.dir)?);
    let mount = args.mount.as_deref().map(resolve).transpose()?;
    if let Some(mount) = &mount {
        check_apart(layout.dir(), mount)?;
    }
    features::S3.check("--s3", args.s3.is_some())?;
    features::CONSOLE.check("--console", args.console.is_some())?;
    let s3 = s3_setup(args)?;
    let first_bucket = s3.buckets.first().filter(|_| args.no_mount);
    let volume = volume_name(args, args.volume.as_ref().or(first_bucket).map_or(VOLUME_DEFAULT, String::as_str))?;
    check_volume_name(&volume)?;
    let nodes_ip = nodes_ip(args)?;
    let known = layout.read()?;
    let first = known.as_ref().is_none_or(|record| record.cluster.is_none());
    let record = counts(args, known.as_ref(), layout.dir())?;
    if first {
        check_width(args.code, record.datanodes)?;
    }
    let Protection { is_secure, is_to_be_secured } = Protection::of(args, &layout.volmgr(0))?;
    // A running cluster is told before its port is: that is the reason, the port only follows from it.
    let early = known.is_some().then(|| DirectoryLock::acquire(layout.dir())).transpose()?;
    check_port(args.listen)?;
    let mut undo = Undo { first, made: Vec::new() };
    let claimed = claim_all(&layout, mount.as_deref(), early, &mut undo);
    let (mount, lock) = claimed.inspect_err(|_| undo.remove_directories())?;
    let plan = Plan {
        layout,
        record,
        args: args.clone(),
        nodes_ip,
        volume,
        s3,
        is_secure,
        is_to_be_secured,
        mount,
        _lock: lock,
        undo,
    };
    if first && let Err(error) = plan.layout.write(&plan.record) {
        plan.undo();
        return Err(error);
    }
    Ok(plan)
}

fn s3_setup(args: &UpArgs) -> Result<S3Setup> {
    if args.s3.is_none() {
        return Ok(S3Setup::default());
    }
    let mut setup = S3Setup::load(args.s3_key_file.as_deref())?;
    setup.buckets.extend_from_slice(&args.buckets);
    #[cfg(feature = "s3")]
    for name in &setup.buckets {
        ensure!(
            holdfast_s3::is_bucket_name(name),
            "invalid bucket name {name:?}: use 3 to 63 characters from a-z, 0-9, '.' and '-', with a letter or a digit at each end"
        );
    }
    Ok(setup)
}

/// A full address must name this cluster, which has no mount yet that a path could stand for.
fn volume_name(args: &UpArgs, given: &str) -> Result<String> {
    let Address::Volume(it) = Address::parse(given, ShortForm::LocalPath)? else {
        return Ok(given.to_owned());
    };
    let hosts = it.volmgr.map(|hosts| hosts.parse::<Volmgrs>()).transpose()?;
    let is_own = hosts.is_none_or(|hosts| hosts.all().iter().any(|host| parse_listen(host) == Ok(args.listen)));
    ensure!(is_own && it.path.as_os_str().is_empty(), "--volume must be a whole volume at {}", args.listen);
    Ok(it.volume)
}

/// The ports give access to all data, so only an explicit request opens them to other hosts.
fn nodes_ip(args: &UpArgs) -> Result<IpAddr> {
    match args.listen.ip() {
        _ if !args.remote_clients => Ok(Ipv4Addr::LOCALHOST.into()),
        ip if ip.is_loopback() || ip.is_unspecified() => {
            bail!("--remote-clients needs --listen with an address that other hosts can reach, not {ip}")
        }
        ip => Ok(ip),
    }
}

fn claim_all(
    layout: &Layout,
    mount: Option<&Path>,
    early: Option<DirectoryLock>,
    undo: &mut Undo,
) -> Result<(Option<MountPoint>, DirectoryLock)> {
    let mount = mount.map(|place| {
        let missing = topmost_missing(place);
        let prepared = MountPoint::prepare(place, true)?;
        undo.made.extend(missing);
        anyhow::Ok(prepared)
    });
    let mount = mount.transpose()?;
    let lock = match early {
        Some(lock) => lock,
        None => {
            let missing = topmost_missing(layout.dir());
            holdfast_storage::create_directories(layout.dir())
                .with_context(|| format!("cannot create {}", layout.dir().display()))?;
            undo.made.extend(missing);
            // The roles' directories hold the cluster's secret and everybody's data.
            std::fs::set_permissions(layout.dir(), Permissions::from_mode(0o700))
                .with_context(|| format!("cannot set the permissions of {}", layout.dir().display()))?;
            DirectoryLock::acquire(layout.dir())?
        }
    };
    Ok((mount, lock))
}

impl Plan {
    /// The settings of a role on a free port. Only the first volume manager has no `volmgrs`.
    pub(super) fn role(&self, kind: RoleKind, index: u32, volmgrs: Option<&str>) -> RoleConfig {
        let at = |dir| RoleConfig::new(kind, dir, (self.nodes_ip, 0).into(), volmgrs.map(str::to_owned));
        let (layout, master_key) = (&self.layout, self.args.master_key.clone().into());
        let is_open = self.args.open || holdfast_node::security::is_declared_open(&layout.volmgr(0));
        match kind {
            RoleKind::Volmgr => RoleConfig { joins: index > 0, is_open, master_key, ..at(layout.volmgr(index)) },
            RoleKind::Metanode => at(layout.metanode(index)),
            RoleKind::Datanode => RoleConfig { disks: vec![layout.disk(index)], ..at(layout.datanode(index)) },
        }
    }

    /// Its file, in a secure cluster.
    pub fn admin_credential(&self) -> Option<PathBuf> {
        self.is_secure.then(|| self.layout.volmgr(0).join(holdfast_process::identity::ADMIN_FILE))
    }

    /// Takes back what this `up` made, if it was the first; to be called when everything is stopped.
    pub(crate) fn undo(self) {
        let Self { layout, undo, record, .. } = self;
        if undo.first
            && let Err(error) = layout.remove_contents(&record)
        {
            tracing::warn!(%error, "cannot clean up after the failed start");
        }
        undo.remove_directories();
    }
}

impl Undo {
    fn remove_directories(&self) {
        for made in self.made.iter().rev() {
            remove_empty(made);
        }
    }
}

/// Removes a directory with the directories below it, as long as there is nothing else in them.
fn remove_empty(directory: &Path) {
    for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            remove_empty(&entry.path());
        }
    }
    // Fails when something is in it, and then it stays.
    let _ = std::fs::remove_dir(directory);
}

fn counts(args: &UpArgs, known: Option<&Record>, dir: &Path) -> Result<Record> {
    let count = |told: Option<u32>, had: Option<u32>, default: u32, what: &str| match (told, had) {
        (Some(told), Some(had)) if told < had => {
            bail!("the cluster in {} has {had} {what}; it cannot run with {told}", dir.display())
        }
        (told, had) => Ok(told.or(had).unwrap_or(default)),
    };
    Ok(Record {
        cluster: known.and_then(|record| record.cluster),
        volmgrs: count(args.volmgrs, known.map(|r| r.volmgrs), 1, "volume managers")?,
        metanodes: count(args.metanodes, known.map(|r| r.metanodes), METANODES_DEFAULT, "metanodes")?,
        datanodes: count(args.datanodes, known.map(|r| r.datanodes), DATANODES_DEFAULT, "datanodes")?,
    })
}

fn check_width(code: CodeMode, datanodes: u32) -> Result<()> {
    let width = code.width();
    if width > datanodes as usize {
        bail!(
            "code {code} needs {width} disks, the cluster has {datanodes}: use --datanodes {width} or a smaller --code"
        );
    }
    Ok(())
}

/// Port 0 is always free.
fn check_port(listen: SocketAddr) -> Result<()> {
    match TcpListener::bind(listen) {
        Ok(_) => Ok(()),
        Err(error) if error.kind() == std::io::ErrorKind::AddrInUse => {
            bail!(
                "port {} on {} is in use: stop the process that uses it, or choose another with --listen",
                listen.port(),
                listen.ip()
            )
        }
        Err(error) => Err(error).with_context(|| format!("cannot listen on {listen}")),
    }
}

fn check_apart(dir: &Path, mount: &Path) -> Result<()> {
    if mount.starts_with(dir) {
        bail!("the mount point {} is inside the cluster's directory {}", mount.display(), dir.display());
    }
    if dir.starts_with(mount) {
        bail!("the cluster's directory {} is inside the mount point {}", dir.display(), mount.display());
    }
    Ok(())
}

/// The absolute path, with the links in its existing part resolved. The last part is not looked at: it may be a dead
/// mount, which answers nobody.
fn resolve(path: &Path) -> Result<PathBuf> {
    let absolute = std::path::absolute(path).with_context(|| format!("invalid path '{}'", path.display()))?;
    let mut plain = PathBuf::new();
    for part in absolute.components() {
        match part {
            Component::ParentDir => {
                plain.pop();
            }
            other => plain.push(other),
        }
        let is_last = plain == absolute;
        if !is_last && let Ok(real) = plain.canonicalize() {
            plain = real;
        }
    }
    // A link as the last part is followed; what does not answer is taken as it stands.
    if std::fs::read_link(&plain).is_ok()
        && let Ok(real) = plain.canonicalize()
    {
        plain = real;
    }
    Ok(plain)
}

/// The topmost part of a path that does not exist; `None` if all of it does. Asked by readlink(2), which the kernel answers
/// by itself even for the root of a mount that hangs.
fn topmost_missing(path: &Path) -> Option<PathBuf> {
    let is_not_found = |error: std::io::Error| error.kind() == std::io::ErrorKind::NotFound;
    path.ancestors().take_while(|part| part.read_link().is_err_and(is_not_found)).last().map(Path::to_owned)
}

#[cfg(test)]
mod tests;
