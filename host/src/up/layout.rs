//! The directory of an `up` cluster: what is where, and the superblock that says that it is one.
//!
//! ```text
//! DIR/superblock    format version, cluster, counts of nodes
//! DIR/lock          held while a cluster runs
//! DIR/volmgr        the first volume manager
//! DIR/volmgr-2 ...  others
//! DIR/meta-1 ...    metanodes
//! DIR/data-1 ...    datanodes, each with a directory `disk`
//! DIR/console-users the users of the web console
//! DIR/run           while every role is a process of its own: ROLE-INDEX.pid, indices from 0
//! ```

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use holdfast_common::ClusterId;
use holdfast_datanode::{DiskSuperblock, NODE_KIND};
use holdfast_node::NodeSuperblock;
use holdfast_node::superblock::{self, FILE_NAME, Kind};
use holdfast_proto::cluster::UpSuperblock;
use holdfast_proto::object::Lock;
use holdfast_security::Announcement;

/// Superblock of an `up` directory.
const KIND: Kind = Kind::superblock(*b"HOLDFSUP", "a cluster directory created by 'holdfast up'");

const CONSOLE_USERS: &str = "console-users";

/// The directory of the console's users for the cluster at these volume managers, if this user runs that by `up --console`.
pub async fn running_console_users(volmgrs: &str) -> Option<PathBuf> {
    let address = volmgrs.split(',').next()?.parse::<SocketAddr>().ok().filter(|it| it.ip().is_loopback())?;
    let credential = Announcement::of_user(address, nix::unistd::geteuid().as_raw()).await?;
    Some(Layout::new(credential.ancestors().nth(2)?.to_owned()).console_users()).filter(|it| it.is_dir())
}

/// The paths of a cluster's directory.
#[derive(Clone, Debug)]
pub struct Layout {
    dir: PathBuf,
}

/// A cluster's directory, as its superblock describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names explain them")]
pub struct Record {
    /// `None`: its first `up` did not get as far as a cluster.
    pub cluster: Option<ClusterId>,
    pub volmgrs: u32,
    pub metanodes: u32,
    pub datanodes: u32,
}

impl Layout {
    /// Does not access the directory.
    pub fn new(dir: PathBuf) -> Self {
        Self { dir }
    }

    /// The cluster's directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// By index from 0, as all of these; the names count from 1.
    pub fn volmgr(&self, index: u32) -> PathBuf {
        self.dir.join(if index == 0 { "volmgr".to_owned() } else { format!("volmgr-{}", index + 1) })
    }

    pub(crate) fn console_users(&self) -> PathBuf {
        self.dir.join(CONSOLE_USERS)
    }

    pub(crate) fn run(&self) -> PathBuf {
        self.dir.join("run")
    }

    pub(crate) fn metanode(&self, index: u32) -> PathBuf {
        self.dir.join(format!("meta-{}", index + 1))
    }

    pub(crate) fn datanode(&self, index: u32) -> PathBuf {
        self.dir.join(format!("data-{}", index + 1))
    }

    pub(crate) fn disk(&self, index: u32) -> PathBuf {
        self.datanode(index).join("disk")
    }

    /// The directories of all nodes; `None` if this is not a cluster's directory.
    pub fn nodes(&self) -> Option<Vec<PathBuf>> {
        Some(self.nodes_of(&self.read().ok()??))
    }

    fn nodes_of(&self, record: &Record) -> Vec<PathBuf> {
        let volmgrs = (0..record.volmgrs).map(|index| self.volmgr(index));
        let metanodes = (0..record.metanodes).map(|index| self.metanode(index));
        volmgrs.chain(metanodes).chain((0..record.datanodes).map(|index| self.datanode(index))).collect()
    }

    /// Reads the superblock; `None` if the directory is missing or empty.
    pub(crate) fn read(&self) -> Result<Option<Record>> {
        self.read_checked(|_| true)
    }

    /// As [`Self::read`], but the first volume manager and disks may be missing, as after a disk loss or an interrupted removal.
    pub fn read_remains(&self) -> Result<Option<Record>> {
        self.read_checked(superblock::exists)
    }

    fn read_checked(&self, is_checked: fn(&Path) -> bool) -> Result<Option<Record>> {
        match std::fs::read_dir(&self.dir) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) if error.kind() == std::io::ErrorKind::NotADirectory => {
                bail!("{} is not a directory", self.dir.display())
            }
            Err(error) => return Err(error).with_context(|| format!("cannot read {}", self.dir.display())),
            Ok(mut entries) => {
                if entries.next().is_none() {
                    return Ok(None);
                }
            }
        }
        if !superblock::exists(&self.dir) {
            bail!("{} is neither empty nor {}: choose another --dir", self.dir.display(), KIND.name);
        }
        let record: UpSuperblock = superblock::read(&self.dir, KIND)?;
        let invalid = || format!("invalid cluster ID in the superblock of {}", self.dir.display());
        let id = (!record.cluster.is_empty()).then(|| <[u8; 16]>::try_from(&record.cluster[..]));
        let cluster = id.transpose().with_context(invalid)?.map(ClusterId);
        let record = Record {
            cluster,
            volmgrs: record.volmgrs_count.max(1),
            metanodes: record.metanodes_count,
            datanodes: record.datanodes_count,
        };
        self.check_roles(&record, is_checked)?;
        Ok(Some(record))
    }

    /// Every role inside must be of the same cluster and of a known format, before any of them is started and changed:
    /// somebody may have moved directories about, or a newer program may have run here.
    fn check_roles(&self, record: &Record, is_checked: fn(&Path) -> bool) -> Result<()> {
        let Some(cluster) = record.cluster else { return Ok(()) };
        for dir in (0..record.volmgrs).map(|index| self.volmgr(index)) {
            if (dir == self.volmgr(0) && is_checked(&dir)) || superblock::exists(&dir) {
                self.check_cluster(cluster, &dir, holdfast_volmgr::cluster_of(&dir)?)?;
            }
        }
        for dir in (0..record.metanodes).map(|index| self.metanode(index)).filter(|dir| superblock::exists(dir)) {
            self.check_cluster(cluster, &dir, holdfast_metanode::cluster_of(&dir)?)?;
        }
        for index in (0..record.datanodes).filter(|index| superblock::exists(&self.datanode(*index))) {
            let (dir, disk) = (self.datanode(index), self.disk(index));
            self.check_cluster(cluster, &dir, NodeSuperblock::read(&dir, NODE_KIND)?.cluster())?;
            if is_checked(&disk) {
                self.check_cluster(cluster, &disk, DiskSuperblock::read(&disk)?.cluster())?;
            }
        }
        Ok(())
    }

    fn check_cluster(&self, cluster: ClusterId, dir: &Path, inside: Option<ClusterId>) -> Result<()> {
        match inside {
            Some(inside) if inside != cluster => bail!(
                "{} belongs to cluster {inside}, but {} belongs to cluster {cluster}; was it moved here from another cluster?",
                dir.display(),
                self.dir.display()
            ),
            _ => Ok(()),
        }
    }

    pub(crate) fn write(&self, record: &Record) -> Result<()> {
        let record = UpSuperblock {
            cluster: record.cluster.map(|c| c.0.to_vec()).unwrap_or_default().into(),
            volmgrs_count: record.volmgrs,
            metanodes_count: record.metanodes,
            datanodes_count: record.datanodes,
        };
        Ok(superblock::write(&self.dir, KIND, &record)?)
    }

    /// Makes room for a new volume manager if a restore of the first one has fenced this one, which can never start again.
    pub(crate) fn set_aside_if_fenced(&self, index: u32) -> Result<()> {
        let (first, dir) = (self.volmgr(0), self.volmgr(index));
        let own = if superblock::exists(&dir) { holdfast_volmgr::epoch_of(&dir)? } else { None };
        let (Some(own), Some(current)) = (own, holdfast_volmgr::epoch_of(&first)?) else { return Ok(()) };
        if own >= current {
            return Ok(());
        }
        let kept = first.join(format!("fenced-{}-{own}", index + 1));
        let moved = std::fs::rename(&dir, &kept).and_then(|()| holdfast_storage::sync_parent(&kept));
        moved.with_context(|| format!("a restore has fenced the volume manager in {}; delete it", dir.display()))?;
        tracing::warn!("a restore has fenced {}; it is replaced, and kept in {}", dir.display(), kept.display());
        Ok(())
    }

    /// Refuses a stopped cluster in which Object Lock retains a version, or may do so.
    pub fn check_unlocked(&self, record: &Record) -> Result<()> {
        let mut failures = Vec::new();
        for dir in (0..record.metanodes).map(|index| self.metanode(index)).filter(|dir| superblock::exists(dir)) {
            match holdfast_metanode::find_locked_volume(&dir) {
                Ok(Some(name)) => bail!("{}; nothing was removed", Lock::volume_refusal(&name)),
                Ok(None) => {}
                Err(error) => failures.push(error),
            }
        }
        // A table has one replica, or at least three, of which a majority has each lock.
        let tolerated_count = usize::from(record.metanodes >= 3);
        // An interrupted removal has begun with the volume manager, and has passed this check.
        match failures.get(tolerated_count).filter(|_| superblock::exists(&self.volmgr(0))) {
            Some(error) => bail!("cannot tell whether Object Lock protects a volume; nothing was removed: {error}"),
            None => Ok(()),
        }
    }

    /// Removes the cluster's files, the superblock and the lock last, so that an interrupted removal can be repeated.
    /// Answers whether the directory is empty now; what is not the cluster's stays.
    pub fn remove_contents(&self, record: &Record) -> Result<bool> {
        let own = [self.nodes_of(record), vec![self.run(), self.console_users()]].concat();
        let points = holdfast_client_fuse::mount_points().context("cannot list mounts")?;
        if let Some(point) = points.iter().find(|point| own.iter().any(|dir| point.starts_with(dir))) {
            bail!("a file system is mounted at {}; unmount it first", point.display());
        }
        for path in own.iter().filter(|path| path.symlink_metadata().is_ok()) {
            std::fs::remove_dir_all(path).with_context(|| format!("cannot remove {}", path.display()))?;
        }
        for name in [FILE_NAME, "superblock.tmp", "lock"] {
            match std::fs::remove_file(self.dir.join(name)) {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                    return Err(error).with_context(|| format!("cannot remove {name} in {}", self.dir.display()));
                }
                _ => {}
            }
        }
        Ok(std::fs::read_dir(&self.dir)?.next().is_none())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_up_made_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::new(dir.path().to_owned());
        for name in ["volmgr", "volmgr-2", "run", "meta-1", "data-12", "data-2024", "data-x", "meta-", "mine"] {
            std::fs::create_dir(dir.path().join(name)).unwrap();
        }
        let record = Record { cluster: None, volmgrs: 2, metanodes: 3, datanodes: 12 };
        layout.write(&record).unwrap();
        assert!(!layout.remove_contents(&record).unwrap());
        let mut left: Vec<_> = std::fs::read_dir(dir.path()).unwrap().map(|e| e.unwrap().file_name()).collect();
        left.sort();
        assert_eq!(left, ["data-2024", "data-x", "meta-", "mine"]);
    }

    #[test]
    fn directories_that_are_no_cluster_are_told_apart() {
        let dir = tempfile::tempdir().unwrap();
        let layout = |name: &str| Layout::new(dir.path().join(name));
        assert_eq!(layout("missing").read().unwrap(), None);
        std::fs::create_dir(dir.path().join("empty")).unwrap();
        assert_eq!(layout("empty").read().unwrap(), None);
        std::fs::write(dir.path().join("file"), b"x").unwrap();
        assert!(layout("file").read().unwrap_err().to_string().ends_with("is not a directory"));
        std::fs::create_dir_all(dir.path().join("full/x")).unwrap();
        assert!(layout("full").read().unwrap_err().to_string().contains("is neither empty nor"));
        let unfinished = Record { cluster: None, volmgrs: 1, metanodes: 3, datanodes: 6 };
        layout("empty").write(&unfinished).unwrap();
        assert_eq!(layout("empty").read().unwrap(), Some(unfinished));
    }

    #[test]
    fn a_newer_format_and_a_volume_manager_of_another_cluster_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::new(dir.path().to_owned());
        superblock::write(dir.path(), Kind { version: 9, ..KIND }, &UpSuperblock::default()).unwrap();
        let error = layout.read().unwrap_err().to_string();
        assert!(error.contains("has format version 9, but the latest supported version is 1"), "{error}");
        let cluster = holdfast_volmgr::format(&layout.volmgr(0)).unwrap();
        let record = Record { cluster: Some(cluster), volmgrs: 1, metanodes: 3, datanodes: 6 };
        layout.write(&record).unwrap();
        assert_eq!(layout.read().unwrap(), Some(record.clone()));
        layout.write(&Record { cluster: Some(ClusterId([9; 16])), ..record }).unwrap();
        let error = layout.read().unwrap_err().to_string();
        assert!(error.contains("from another cluster"), "{error}");
        assert_eq!(layout.read_remains().unwrap_err().to_string(), error);
        std::fs::remove_dir_all(layout.volmgr(0)).unwrap();
        assert!(layout.read().is_err() && layout.read_remains().unwrap().is_some());
    }
}
