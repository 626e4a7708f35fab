//! Directories, mounts and processes of the host that runs a benchmark.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Context;
use procfs_core::{ExplicitSystemInfo, FromReadSI as _, KernelStats};

/// Of these, times depend only on the length of a tick, which is the same on all supported machines.
const SYSTEM: ExplicitSystemInfo =
    ExplicitSystemInfo { boot_time_secs: 0, ticks_per_second: 100, page_size: 4096, is_little_endian: true };

/// Longest wait for a mount to appear or to become free.
pub(crate) const MOUNT_TIMEOUT: Duration = Duration::from_secs(30);
/// Pause between two looks at a state that is waited for.
const POLL_PAUSE: Duration = Duration::from_millis(10);

/// Keeps idle cores from halting while the result lives, where that is allowed. A virtual machine wakes them slowly (decision 35).
pub(crate) fn keep_cores_awake() -> Option<fs::File> {
    let mut device = fs::File::options().write(true).open("/dev/cpu_dma_latency").ok()?;
    std::io::Write::write_all(&mut device, &0i32.to_ne_bytes()).ok().map(|()| device)
}

/// A directory of one run; removed when dropped.
pub(crate) struct WorkDirectory(PathBuf);

impl WorkDirectory {
    /// A fresh directory below `parent`.
    pub(crate) fn new(parent: &Path, name: &str) -> anyhow::Result<Self> {
        let path = parent.join(format!("holdfast-bench-{name}-{}", std::process::id()));
        fs::create_dir_all(parent)?;
        fs::create_dir(&path).with_context(|| format!("cannot make {}", path.display()))?;
        Ok(Self(fs::canonicalize(path)?))
    }

    /// A fresh directory for temporary files. The process id alone is not unique: in the namespaces of each peer it is 1.
    pub(crate) fn temporary(name: &str) -> anyhow::Result<Self> {
        Self::new(&std::env::temp_dir(), &format!("{name}-{}", holdfast_common::clock::now_ns()))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    pub(crate) fn subdirectory(&self, name: &str) -> anyhow::Result<PathBuf> {
        let path = self.0.join(name);
        fs::create_dir(&path)?;
        Ok(path)
    }
}

impl Drop for WorkDirectory {
    fn drop(&mut self) {
        // A mount left inside would have its content removed with the directory.
        if let Some(mount) = mounts_below(&self.0).first() {
            eprintln!("{} is still mounted; {} stays", mount.display(), self.0.display());
        } else if let Err(error) = fs::remove_dir_all(&self.0) {
            eprintln!("cannot remove {}: {error}", self.0.display());
        }
    }
}

fn mounts_below(path: &Path) -> Vec<PathBuf> {
    let table = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    let points = table.lines().filter_map(|line| line.split(' ').nth(4)).map(PathBuf::from);
    points.filter(|point| point.starts_with(path)).collect()
}

pub(crate) fn is_mounted(path: &Path) -> bool {
    mounts_below(path).iter().any(|point| point == path)
}

/// Waits until something holds.
pub(crate) fn wait_for(
    what: &str,
    timeout: Duration,
    mut holds: impl FnMut() -> anyhow::Result<bool>,
) -> anyhow::Result<()> {
    let began = Instant::now();
    while !holds()? {
        anyhow::ensure!(began.elapsed() < timeout, "{what}: not within {} s", timeout.as_secs());
        std::thread::sleep(POLL_PAUSE);
    }
    Ok(())
}

/// Unmounts; waits for users of the mount to go.
pub(crate) fn unmount(path: &Path) -> anyhow::Result<()> {
    let mut last = None;
    wait_for("unmounting", MOUNT_TIMEOUT, || match nix::mount::umount(path) {
        Ok(()) => Ok(true),
        Err(nix::errno::Errno::EBUSY) => {
            last = Some(nix::errno::Errno::EBUSY);
            Ok(false)
        }
        Err(error) => Err(error.into()),
    })
    .with_context(|| format!("cannot unmount {}{}", path.display(), last.map_or("", |_| " (busy)")))
}

/// The end of a log, for an error message.
pub(crate) fn tail(log: &Path) -> String {
    let text = std::fs::read_to_string(log).unwrap_or_default();
    let lines: Vec<_> = text.lines().rev().take(20).collect();
    match lines.is_empty() {
        true => "its log is empty".to_owned(),
        false => format!("its log ends with:\n{}", lines.into_iter().rev().collect::<Vec<_>>().join("\n")),
    }
}

/// User and system time of a process so far: fields 14 and 15 of proc_pid_stat(5), in ticks of 10 ms.
pub(crate) fn processor_time(pid: u32) -> anyhow::Result<Duration> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let (_, after_name) = stat.rsplit_once(") ").context("a process has no name")?;
    after_name.split(' ').skip(11).take(2).map(|ticks| Ok(Duration::from_millis(10) * ticks.parse::<u32>()?)).sum()
}

/// Measures the CPU time of the whole machine, including the kernel's threads, from proc_stat(5).
pub(crate) struct CpuClock(u64);

impl CpuClock {
    pub(crate) fn start() -> anyhow::Result<Self> {
        let stat = KernelStats::from_file("/proc/stat", &SYSTEM)?.total;
        let interrupts_ms = stat.irq_ms().unwrap_or(0) + stat.softirq_ms().unwrap_or(0);
        Ok(Self(stat.user_ms() + stat.nice_ms() + stat.system_ms() + interrupts_ms))
    }

    /// Microseconds since the start, for each of so many requests.
    pub(crate) fn each_us(&self, count: usize) -> anyhow::Result<f64> {
        Ok(Self::start()?.0.saturating_sub(self.0) as f64 * 1e3 / count as f64)
    }
}

/// User and system time of all running processes that this one has started, directly or not.
pub(crate) fn processor_time_of_descendants() -> anyhow::Result<Duration> {
    let with_parent = |entry: fs::DirEntry| -> Option<(u32, u32)> {
        let pid = entry.file_name().to_str()?.parse().ok()?;
        let stat = fs::read_to_string(entry.path().join("stat")).ok()?;
        Some((pid, stat.rsplit_once(") ")?.1.split(' ').nth(1)?.parse().ok()?))
    };
    let processes: Vec<_> = fs::read_dir("/proc")?.flatten().filter_map(with_parent).collect();
    let (mut parents, mut time) = (vec![std::process::id()], Duration::ZERO);
    while let Some(next) = parents.pop() {
        for (pid, _) in processes.iter().filter(|(_, parent)| *parent == next) {
            time += processor_time(*pid)?;
            parents.push(*pid);
        }
    }
    Ok(time)
}
