//! Runs suites of the end-to-end program under another kernel and processor, in a qemu guest without a network or disk.
//!
//! The guest is emulated, so that it needs no virtualization support and has exactly the instructions of its processor. Its root is an
//! initramfs with copies of this machine's programs.
//!
//! Its clock advances by a nanosecond for each instruction and skips idle time, so that no time-out in the guest depends on the
//! speed or load of this machine. That requires a single emulator thread, and so the guest has one core.

mod image;
mod kernel;

pub use kernel::fetch_kernel;

use crate::command::{Run, holdfast_binary};
use crate::variables;
use image::Image;
use std::path::Path;
use std::time::Duration;

/// Programs that the suites need in full. Busybox stands in for all others.
const PROGRAMS: &str = "bash cat chattr chgrp chmod chown cmp cp dd df diff fallocate find findmnt fsx getfacl getfattr head id install ln ls \
    lsattr mkdir mkfifo mount mv nsenter perl rm rsync setfacl setfattr setpriv sh sleep sqlite3 stat sync tail tar timeout touch true \
    truncate umount unshare xargs";
/// Modules that the suites need, unless they are built in.
const MODULES: [&str; 2] = ["fuse", "overlay"];
/// The locale in which the suites run programs.
const LOCALE: &str = "/usr/lib/locale/C.utf8";
/// Last line of a guest whose suites have all passed.
const PASSED: &str = "guest: all suites passed";

/// An emulated x86-64 machine.
#[derive(Clone, Copy, Debug)]
pub struct Guest {
    /// Series of Debian's kernel, such as `6.1`. [`fetch_kernel`] must have been called for it.
    pub series: &'static str,
    /// A model of `qemu-system-x86_64 -cpu help`.
    pub processor: &'static str,
}

impl Guest {
    /// Runs a line of shell in the root of the image that [`Self::run`] will build in `scratch`. `$KERNEL` is the unpacked kernel package.
    ///
    /// # Panics
    /// If it fails.
    pub fn add_files(&self, line: &str, scratch: &Path) {
        let (root, package) = (scratch.join("root"), kernel::directory(self.series).join("package"));
        std::fs::create_dir_all(&root).expect("the image's directory can be written");
        Run::shell(line).env("KERNEL", package).within(&root).limit(crate::wait::seconds(600)).ok();
    }

    /// Boots, and runs shell command lines, in which this program is `e2e`. Builds the image in the directory `scratch`.
    ///
    /// # Panics
    /// If a suite fails, or the guest does not power off within `limit`. Its console is printed in any case.
    pub fn run(&self, command_lines: &[&str], scratch: &Path, limit: Duration) {
        let kernel = kernel::directory(self.series);
        assert!(kernel.is_dir(), "Debian's kernel {} was not downloaded to {}", self.series, kernel.display());
        let initramfs = scratch.join("initramfs");
        self.image(&kernel, command_lines, &scratch.join("root")).pack(&initramfs);
        let ended = Run::new("setpriv")
            .args(["--pdeathsig", "KILL", "qemu-system-x86_64"])
            .args(["-accel", "tcg", "-cpu", self.processor, "-smp", "1", "-m", "4G"])
            .args(["-icount", "shift=0,sleep=off", "-rtc", "clock=vm"])
            .args(["-nodefaults", "-display", "none", "-serial", "stdio", "-no-reboot"])
            // At fixed addresses, the emulator translates a program once for all of its processes.
            .args(["-append", "console=ttyS0 quiet panic=-1 mitigations=off no_timer_check norandmaps", "-kernel"])
            .arg(kernel.join("vmlinuz"))
            .arg("-initrd")
            .arg(&initramfs)
            .limit(limit)
            .end();
        // Indented, so that nobody takes the guest's results for this suite's.
        ended.stdout.lines().for_each(|line| eprintln!("  | {line}"));
        assert!(ended.stdout.contains(PASSED), "{self:?} failed: {:?} {}", ended.status, ended.stderr);
    }

    fn image(&self, kernel: &Path, command_lines: &[&str], root: &Path) -> Image {
        let image = Image::new(root);
        PROGRAMS.split_whitespace().chain(["busybox"]).for_each(|name| image.add_installed(name));
        image.add_program(&holdfast_binary(), "holdfast");
        image.add_program(&std::env::current_exe().expect("a process knows its executable"), "e2e");
        for scripts in ["semantics/containers", "semantics/torture"].map(|name| crate::paths::suites().join(name)) {
            image.add(&scripts, &scripts);
        }
        image.add(&kernel.join("modules"), Path::new("/modules"));
        image.add(Path::new(LOCALE), Path::new(LOCALE));
        image.write("etc/passwd", "root:x:0:0::/:\ndaemon:x:1:1::/:\nnobody:x:65534:65534::/:\n");
        image.write("etc/group", "root:x:0:\ndaemon:x:1:\nnogroup:x:65534:\n");
        image.write("init", &self.init_script(command_lines));
        image
    }

    fn init_script(&self, command_lines: &[&str]) -> String {
        let suites: String = command_lines.iter().map(|line| format!("{line} || failed=yes\n")).collect();
        let seed = std::env::var(variables::SEED).map(|seed| format!("{}={seed}", variables::SEED)).unwrap_or_default();
        format!(
            r#"#!/bin/bash
export PATH=/bin:/busybox HOME=/ {binary}=/bin/holdfast {small}=yes {seed}
mkdir -p /busybox /dev /proc /run /sys /tmp /var
/bin/busybox --install -s /busybox
mount -t proc proc /proc
mount -t sysfs sysfs /sys
mount -t devtmpfs devtmpfs /dev
mount -t tmpfs -o size=64G tmpfs /tmp
ln -s /bin /usr/bin
ln -s /proc/self/fd /dev/fd
ln -s fd/1 /dev/stdout
ln -s /proc/mounts /etc/mtab
for module in /modules/*.ko; do insmod "$module"; done
hostname guest
ulimit -n 65536
echo "guest: Linux $(uname -r) on {processor}"
failed=
[[ $(uname -r) = {series}.* ]] || failed=yes
{suites}[ -z "$failed" ] && echo '{PASSED}'
# Setting the terminal waits until its output is sent.
stty sane
poweroff -f
"#,
            binary = variables::BINARY,
            small = variables::SMALL,
            processor = self.processor,
            series = self.series,
        )
    }
}
