//! `holdfast install`: this program where the system looks for it, with the names that it acts by, its manual and its completions.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use clap::Args;
use clap_complete::Shell;
use serde_json::json;

use crate::common::admin::print;

const INSTALL_HELP: &str = "\
Also installs the links volmgr, metanode and datanode, which run those commands, and the helpers
/sbin/mount.holdfast, /sbin/mount.fuse.holdfast and /sbin/umount.fuse*.holdfast. A systemd generator
orders fstab mounts after holdfast.service and lets them wait for the cluster at boot.

Examples:
  holdfast install
  holdfast install --prefix /usr --root ./package    # stage the files for a package";

#[derive(Args, Debug)]
#[command(after_help = INSTALL_HELP)]
pub(crate) struct InstallArgs {
    /// Installation prefix
    #[arg(long, value_name = "DIR", default_value = "/usr/local")]
    pub(crate) prefix: PathBuf,
    /// Install below this directory, like DESTDIR
    #[arg(long, value_name = "DIR", default_value = "/")]
    pub(crate) root: PathBuf,
    /// Only write systemd drop-ins for the service and the mounts in fstab to DIR, as the generator does
    #[arg(long, value_name = "DIR", conflicts_with_all = ["prefix", "root"])]
    pub(crate) systemd_drop_ins: Option<PathBuf>,
    /// The stop command of a mount's guard unit
    #[arg(long, hide = true, exclusive = true)]
    pub(crate) systemd_guard: bool,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

/// Names in the same directory by which it acts as a role.
const ROLES: [&str; 3] = ["volmgr", "metanode", "datanode"];

/// Names by which mount(8) and umount(8) find it. They look nowhere else.
const HELPERS: [&str; 4] =
    ["sbin/mount.fuse.holdfast", "sbin/mount.holdfast", "sbin/umount.fuse.holdfast", "sbin/umount.fuseblk.holdfast"];

/// The systemd generator, below the prefix. systemd looks below /usr and /usr/local.
const GENERATOR: &str = "lib/systemd/system-generators/holdfast-generator";

/// Completions below the prefix.
const COMPLETIONS: [(Shell, &str); 3] = [
    (Shell::Bash, "share/bash-completion/completions/holdfast"),
    (Shell::Zsh, "share/zsh/site-functions/_holdfast"),
    (Shell::Fish, "share/fish/vendor_completions.d/holdfast.fish"),
];

const MANUAL: &str = "share/man/man1";

/// Runs the command.
pub(crate) fn run(args: &InstallArgs, mut command: clap::Command) -> Result<()> {
    if let Some(directory) = &args.systemd_drop_ins {
        return holdfast_host::generator::write_drop_ins(directory, write);
    }
    if args.systemd_guard {
        return crate::block_on(holdfast_client_fuse_daemon::systemd::guard::wait_for_programs());
    }
    let prefix = args.prefix.strip_prefix("/").unwrap_or(&args.prefix);
    let program = prefix.join("bin/holdfast");
    copy(&args.root.join(&program))?;
    for role in ROLES {
        link(Path::new("holdfast"), &args.root.join(prefix).join("bin").join(role))?;
    }
    for helper in HELPERS {
        link(&Path::new("/").join(&program), &args.root.join(helper))?;
    }
    write_generator(&Path::new("/").join(&program), &args.root.join(prefix).join(GENERATOR))?;
    for (shell, path) in COMPLETIONS {
        let mut script = Vec::new();
        clap_complete::generate(shell, &mut command, "holdfast", &mut script);
        write(&args.root.join(prefix).join(path), &script)?;
    }
    let manual = args.root.join(prefix).join(MANUAL);
    make_directory(&manual)?;
    clap_mangen::generate_to(command, &manual)
        .with_context(|| format!("cannot write man pages to {}", manual.display()))?;
    let text = format!(
        "installed {}, the links {}, mount helpers, a systemd generator, man pages and shell completions",
        args.root.join(&program).display(),
        ROLES.join(", ")
    );
    print(args.json, json!({ "installed": args.root.join(&program).to_string_lossy() }), text)
}

fn write_generator(program: &Path, at: &Path) -> Result<()> {
    let program = program.to_string_lossy().replace('\'', r"'\''");
    write(at, format!("#!/bin/sh\nexec '{program}' install --systemd-drop-ins \"$1\"\n").as_bytes())?;
    fs::set_permissions(at, Permissions::from_mode(0o755)).with_context(|| format!("cannot write {}", at.display()))
}

fn make_directory(directory: &Path) -> Result<()> {
    fs::create_dir_all(directory).with_context(|| format!("cannot create {}", directory.display()))
}

fn write(path: &Path, bytes: &[u8]) -> Result<()> {
    path.parent().map_or(Ok(()), make_directory)?;
    fs::write(path, bytes).with_context(|| format!("cannot write {}", path.display()))
}

/// In one step: what runs goes on with the file that it was started from.
fn copy(to: &Path) -> Result<()> {
    to.parent().map_or(Ok(()), make_directory)?;
    let new: PathBuf = to.with_extension("new");
    let copied = fs::copy("/proc/self/exe", &new)
        .and_then(|_| fs::set_permissions(&new, Permissions::from_mode(0o755)))
        .and_then(|()| fs::rename(&new, to));
    copied.with_context(|| format!("cannot write {}", to.display()))
}

fn link(target: &Path, at: &Path) -> Result<()> {
    at.parent().map_or(Ok(()), make_directory)?;
    // Another file of that name is somebody's.
    if fs::symlink_metadata(at).is_ok_and(|found| found.is_symlink()) {
        fs::remove_file(at).with_context(|| format!("cannot replace {}", at.display()))?;
    }
    symlink(target, at).with_context(|| format!("cannot create {}", at.display()))
}
