//! Debian's kernels for guests: downloaded by apt, never installed, and cached in `target/guest-kernels`.

use super::MODULES;
use crate::command::{Run, tests_directory};
use crate::wait::seconds;
use anyhow::{Result, ensure};
use std::path::PathBuf;

/// Leaves `kernel/vmlinuz`, `kernel/modules/*.ko` and `kernel/package` of the newest package of a series in the working directory.
const DOWNLOAD: &str = r#"
download() {
    pattern="^linux-image-${SERIES/./\\.}\.[0-9].*-cloud-amd64-unsigned\$"
    package=$(apt-cache search --names-only "$pattern" | cut -d ' ' -f 1 | sort -V | tail -n 1)
    [ -n "$package" ] && apt-get download -qq "$package"
}
download || { apt-get update -qq; download; } || { echo "apt has no kernel $SERIES" >&2; exit 1; }
dpkg-deb --extract ./*.deb package
mkdir -p kernel/modules
mv package/boot/vmlinuz-* kernel/vmlinuz
for module in $MODULES; do
    find package \( -name "$module.ko" -o -name "$module.ko.xz" \) -exec xz -dcf {} + > "$module.ko"
    if [ -s "$module.ko" ]; then mv "$module.ko" kernel/modules; fi
done
mv package kernel
"#;

fn cache() -> PathBuf {
    tests_directory().with_file_name("guest-kernels")
}

pub(super) fn directory(series: &str) -> PathBuf {
    cache().join(format!("linux-{series}"))
}

/// Downloads the kernel of a series, unless it is cached. Call it before the suite enters its network namespace.
///
/// # Errors
/// apt has no such kernel, or the cache cannot be written.
pub fn fetch_kernel(series: &str) -> Result<()> {
    if directory(series).is_dir() {
        return Ok(());
    }
    std::fs::create_dir_all(cache())?;
    let scratch = tempfile::tempdir_in(cache())?;
    let download = Run::shell(DOWNLOAD).env("SERIES", series).env("MODULES", MODULES.join(" "));
    let ended = download.within(scratch.path()).limit(seconds(600)).end();
    ensure!(ended.status.is_some_and(|status| status.success()), "{}", ended.describe());
    Ok(std::fs::rename(scratch.path().join("kernel"), directory(series))?)
}
