//! The install stage: only what is missing, from Debian's packages, the languages' registries and conda-forge.

use crate::command::{cargo, is_installed, require};
use anyhow::{Context, Result, bail};
use std::path::PathBuf;
use std::process::Command;

/// Programs that the tests run, and the Debian package of each.
const TEST_PROGRAMS: &[(&str, &str)] = &[
    ("cc", "build-essential"),
    ("make", "build-essential"),
    ("git", "git"),
    ("faketime", "faketime"),
    ("fio", "fio"),
    ("sqlite3", "sqlite3"),
    ("pg_ctlcluster", "postgresql"),
    ("setfattr", "attr"),
    ("setfacl", "acl"),
    ("rsync", "rsync"),
    ("mkfs.ext4", "e2fsprogs"),
    ("mkfs.btrfs", "btrfs-progs"),
    ("diff", "diffutils"),
    ("tar", "tar"),
    ("xz", "xz-utils"),
    ("setpriv", "util-linux"),
    ("nsenter", "util-linux"),
    ("ip", "iproute2"),
    ("nft", "nftables"),
    ("fusermount3", "fuse3"),
    ("systemd-sysusers", "systemd-standalone-sysusers"),
    ("dpkg-shlibdeps", "dpkg-dev"),
    ("rpmbuild", "rpm"),
    ("unshare", "util-linux"),
    ("shellcheck", "shellcheck"),
    ("jq", "jq"),
    ("promtool", "prometheus"),
    ("curl", "curl"),
    ("rclone", "rclone"),
    ("age", "age"),
    ("restic", "restic"),
    ("/usr/share/doc/python3-venv", "python3-venv"),
    ("qemu-img", "qemu-utils"),
    ("bsdtar", "libarchive-tools"),
    ("nbdcopy", "libnbd-bin"),
    ("openssl", "openssl"),
    ("node", "nodejs"),
    ("npm", "npm"),
    ("chromium", "chromium"),
];

/// Servers and clients of the suite `shares`.
const SHARE_PROGRAMS: &[(&str, &str)] = &[
    ("smbd", "samba"),
    ("/usr/share/doc/samba-vfs-modules/copyright", "samba-vfs-modules"),
    ("smbclient", "smbclient"),
    ("pgrep", "procps"),
];

/// Packages that start file servers, with their units. Tests start their own, in namespaces.
const SERVICES: &[(&str, &[&str])] = &[
    ("samba", &["smbd", "nmbd"]),
    ("samba-testsuite", &["winbind"]),
    ("nfs-kernel-server", &["nfs-server"]),
    ("radosgw", &["ceph.target"]),
    ("rpcbind", &["rpcbind.socket", "rpcbind"]),
];

/// Programs that boot guest kernels. A dynamically linked busybox would not run in a guest, so that package is looked for by a file
/// of its own.
const GUEST_PROGRAMS: &[(&str, &str)] = &[
    ("qemu-system-x86_64", "qemu-system-x86"),
    ("/usr/share/doc/busybox-static/copyright", "busybox-static"),
    ("cpio", "cpio"),
];

/// Programs that the benchmark runs.
const BENCH_PROGRAMS: &[(&str, &str)] = &[("cc", "build-essential"), ("fio", "fio"), ("tc", "iproute2")];

/// Programs that building libFuzzer needs.
const FUZZ_PROGRAMS: &[(&str, &str)] = &[("c++", "build-essential")];

/// Programs that only the long forms of the suites run.
const LONG_PROGRAMS: &[(&str, &str)] = &[
    ("mariadbd", "mariadb-server"),
    ("smbtorture", "samba-testsuite"),
    ("rpcbind", "rpcbind"),
    ("rpc.nfsd", "nfs-kernel-server"),
    ("depmod", "kmod"),
    ("mkfs.xfs", "xfsprogs"),
    ("stress-ng", "stress-ng"),
    ("dbench", "dbench"),
    ("debootstrap", "debootstrap"),
    ("ceph-mon", "ceph-mon"),
    ("ceph-osd", "ceph-osd"),
    ("radosgw", "radosgw"),
];

/// Versions of the programs from crates.io are pinned, so that a new release cannot break the tests.
const NEXTEST: (&str, &str) = ("cargo-nextest", "0.9.143");
const CARGO_DENY: (&str, &str) = ("cargo-deny", "0.19.0");
const SUITE_CRATES: [(&str, &str); 2] = [("pjdfstest", "0.2.2"), ("fsx", "0.3.2")];

/// Programs that Debian lacks, with their packages from conda-forge.
pub(crate) const HELM: (&str, &[&str]) = ("helm", &["kubernetes-helm=4.2.0"]);
pub(crate) const ACTIONLINT: (&str, &[&str]) = ("actionlint", &["actionlint=1.7.12"]);
pub(crate) const MDBOOK: (&str, &[&str]) = ("mdbook", &["mdbook=0.5.2"]);
const CARGO_DENY_BUILT: (&str, &[&str]) = ("cargo-deny", &["cargo-deny=0.19.0"]);
const MC: (&str, &[&str]) = ("mc", &["minio-client=2025.08.13.08.35.41"]);
const MINIO: (&str, &[&str]) = ("minio", &["minio-server=2025.01.20.14.49.07"]);
const IMPORT_SOURCES: (&str, &[&str]) = ("weed", &["seaweedfs=4.18", "garage=2.2.0"]);
const KUBERNETES: (&str, &[&str]) =
    ("kube-apiserver", &["kubernetes-server=1.34.3", "kubernetes-client=1.34.3", "etcd=3.4.16"]);
const KUBERNETES_NODE: &[&str] = &["kubernetes-node=1.34.3", "coredns=1.8.4"];

/// Microsoft's emulator of Azure Blob Storage, from npm.
const AZURITE: &str = "azurite@3.35.0";

/// Debian packages that are only unpacked: installing them would start a service, or replace Docker's.
const CONTAINER_RUNTIME: [&str; 3] = ["containerd", "containernetworking-plugins", "runc"];

pub(crate) const PYTHON_DIRECTORY: &str = "target/python";

/// Programs that the build of the tests needs.
pub(crate) fn compilers() -> Result<()> {
    debian_packages(&[("cc", "build-essential")])?;
    toolchain_components()
}

/// Programs of `cargo xtask check`.
pub(crate) fn tools_of_check() -> Result<()> {
    debian_packages(TEST_PROGRAMS)?;
    toolchain_components()?;
    python_packages()?;
    node_packages()?;
    // This fails if nextest is missing, or older than its configuration requires.
    let version = cargo().args(["nextest", "show-config", "version"]).output().context("cannot run cargo")?;
    if version.status.success() { Ok(()) } else { install_crate(NEXTEST) }
}

/// Programs of `cargo xtask test`, except cargo-deny.
pub(crate) fn tools_of_test() -> Result<()> {
    tools_of_check()?;
    debian_packages(SHARE_PROGRAMS)?;
    if is_installed("micromamba") {
        conda_program(HELM)?;
        conda_program(MC)?;
        conda_program(MINIO)?;
    } else {
        println!("warning: without micromamba, the tests that need Helm, mc or MinIO are skipped");
    }
    SUITE_CRATES.into_iter().try_for_each(install_missing_crate)?;
    // The dependencies of all targets: cargo-deny reads them offline, and suites copy their sources.
    require(cargo().args(["fetch", "--locked", "--quiet"]))
}

/// Programs of the suites' long forms.
pub(crate) fn tools_of_long() -> Result<()> {
    // First, because installing QEMU removes a qemu-utils of another version.
    debian_packages(GUEST_PROGRAMS)?;
    tools_of_test()?;
    conda_program(KUBERNETES)?;
    conda_program(IMPORT_SOURCES)?;
    require(Command::new("npm").args(["install", "--prefix", "target/azurite", "--ignore-scripts", AZURITE]))?;
    tools_of_image()?;
    debian_packages(LONG_PROGRAMS)
}

/// Programs that build the OCI image.
pub(crate) fn tools_of_image() -> Result<()> {
    debian_packages(&[("mmdebstrap", "mmdebstrap"), ("umoci", "umoci")])
}

/// Programs that build the RPM.
pub(crate) fn tools_of_rpm() -> Result<()> {
    debian_packages(&[("rpmbuild", "rpm")])
}

/// Programs of `tests/pods/node.sh`. Returns their directory.
pub(crate) fn tools_of_pods() -> Result<PathBuf> {
    tools_of_image()?;
    debian_packages(&[("pgrep", "procps")])?;
    let kubelet = conda_program(("kubelet", &[KUBERNETES.1, KUBERNETES_NODE, HELM.1].concat()))?;
    let tools = kubelet.ancestors().nth(2).context("the kubelet has no directory")?;
    if !tools.join("debian/usr/sbin/runc").exists() {
        require(Command::new("apt-get").args(["update", "-qq"]))?;
        require(Command::new("apt-get").args(["download", "-qq"]).args(CONTAINER_RUNTIME).current_dir(tools))?;
        let unpack = "for package in *.deb; do dpkg -x $package debian; rm $package; done";
        require(Command::new("sh").args(["-ec", unpack]).current_dir(tools))?;
    }
    Ok(tools.to_owned())
}

/// Installs a program from conda-forge below `target/`, and returns its path.
pub(crate) fn conda_program((program, packages): (&str, &[&str])) -> Result<PathBuf> {
    let prefix = std::path::absolute("target/conda")?.join(program);
    let path = prefix.join("bin").join(program);
    if !path.exists() {
        if !is_installed("micromamba") {
            bail!("please install micromamba, which is needed to install {program}");
        }
        let create = ["create", "-y", "-q", "-c", "conda-forge", "-p"];
        require(Command::new("micromamba").args(create).arg(prefix).args(packages))?;
    }
    Ok(path)
}

/// cargo-deny. Without micromamba it is compiled, which takes minutes.
pub(crate) fn cargo_deny() -> Result<Command> {
    if is_installed("micromamba") {
        return conda_program(CARGO_DENY_BUILT).map(Command::new);
    }
    install_missing_crate(CARGO_DENY)?;
    let mut command = cargo();
    command.arg("deny");
    Ok(command)
}

fn install_missing_crate((name, version): (&str, &str)) -> Result<()> {
    if is_installed(name) || is_in_cargo_home(name) { Ok(()) } else { install_crate((name, version)) }
}

fn install_crate((name, version): (&str, &str)) -> Result<()> {
    // A debug build: an optimized one would take minutes longer to make than it saves.
    let arguments = ["install", "--locked", "--debug", "--no-default-features", "--quiet", "--version"];
    require(cargo().args(arguments).args([version, name]))
}

/// Programs of the soak.
pub(crate) fn tools_of_soak() -> Result<()> {
    debian_packages(TEST_PROGRAMS)
}

/// Needs of the benchmark.
pub(crate) fn tools_of_bench() -> Result<()> {
    debian_packages(BENCH_PROGRAMS)
}

/// Needs of the fuzzer.
pub(crate) fn tools_of_fuzz() -> Result<()> {
    debian_packages(FUZZ_PROGRAMS)
}

fn debian_packages(programs: &[(&str, &'static str)]) -> Result<()> {
    let mut packages: Vec<&str> =
        programs.iter().filter(|(program, _)| !is_installed(program)).map(|(_, package)| *package).collect();
    packages.sort_unstable();
    packages.dedup();
    if packages.is_empty() {
        return Ok(());
    }
    if !is_installed("apt-get") {
        bail!("please install with your package manager what Debian calls: {}", packages.join(" "));
    }
    // An old list names versions that the mirror no longer has.
    require(Command::new("apt-get").args(["update", "-qq"]))?;
    systemctl(&["mask", "--runtime"], &packages)?;
    require(
        Command::new("apt-get")
            .env("DEBIAN_FRONTEND", "noninteractive")
            .args(["install", "-y", "-qq", "--no-install-recommends"])
            .args(&packages),
    )?;
    systemctl(&["unmask", "--runtime"], &packages)?;
    systemctl(&["disable"], &packages)
}

/// Runs a command on the units of the file servers among `packages`, if systemd is running.
fn systemctl(command: &[&str], packages: &[&str]) -> Result<()> {
    let has_systemd = std::path::Path::new("/run/systemd/system").exists();
    let mut servers = SERVICES.iter().filter(|(package, _)| has_systemd && packages.contains(package));
    servers.try_for_each(|(_, units)| require(Command::new("systemctl").args(command).args(*units)))
}

/// Current S3 clients, and the tools for the tests that use them. Debian's predate the checksums that SDKs now send.
fn python_packages() -> Result<()> {
    let python = format!("{PYTHON_DIRECTORY}/bin/python");
    if !std::path::Path::new(&python).exists() {
        require(Command::new("python3").args(["-m", "venv", PYTHON_DIRECTORY]))?;
    }
    require(Command::new(python).args([
        "-m",
        "pip",
        "install",
        "--quiet",
        "--disable-pip-version-check",
        "-r",
        "tests/e2e/suites/gateways/s3/requirements.txt",
        "-r",
        "tests/e2e/suites/gateways/csi/requirements.txt",
    ]))
}

/// npm, in the package with the browser tests and the linters of the web console.
pub(crate) fn npm() -> Command {
    let mut npm = Command::new("npm");
    npm.current_dir("tests/e2e/suites/gateways/console").arg("--no-update-notifier");
    npm
}

fn node_packages() -> Result<()> {
    let is_current = npm().arg("ls").output().context("cannot run npm")?.status.success();
    if is_current { Ok(()) } else { require(npm().args(["ci", "--ignore-scripts", "--no-audit", "--no-fund"])) }
}

fn toolchain_components() -> Result<()> {
    for (program, component) in [("cargo-fmt", "rustfmt"), ("cargo-clippy", "clippy")] {
        if !is_installed(program) && !is_in_cargo_home(program) {
            require(Command::new("rustup").args(["component", "add", component]))?;
        }
    }
    Ok(())
}

/// `cargo install` and rustup put programs where cargo finds them, on the path or not.
fn is_in_cargo_home(program: &str) -> bool {
    let home = std::env::var_os("CARGO_HOME")
        .map(PathBuf::from)
        .or_else(|| std::env::var_os("HOME").map(|home| std::path::Path::new(&home).join(".cargo")));
    home.is_some_and(|home| home.join("bin").join(program).is_file())
}
