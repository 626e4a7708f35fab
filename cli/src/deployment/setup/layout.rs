//! The roles, directories and ports of a server, and its configuration file. Pure.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use holdfast_admin::text::shell_quoted;
use holdfast_host::roles::{RoleConfig, RoleKind};
use serde_json::{Value, json};

pub(super) const STATE_DIR: &str = "/var/lib/holdfast";
pub(super) const VOLMGR_DIR: &str = "/var/lib/holdfast/volmgr";
pub(super) const METANODE_DIR: &str = "/var/lib/holdfast/metanode";
pub(super) const DATANODE_DIR: &str = "/var/lib/holdfast/datanode1";
const METANODE_PORT: u16 = 7401;
const DATANODE_PORT: u16 = 7402;
const METRICS_PORT: u16 = 7409;

pub(super) struct Layout {
    /// As the user wrote them.
    pub(super) volmgrs: String,
    /// Their addresses.
    pub(super) quorum: Vec<SocketAddr>,
    pub(super) address: IpAddr,
    pub(super) disks: Vec<PathBuf>,
}

impl Layout {
    /// The address of this host's volume manager, if it is listed.
    pub(super) fn volmgr(&self) -> Option<SocketAddr> {
        self.quorum.iter().copied().find(|listed| listed.ip() == self.address)
    }

    fn at(&self, port: u16) -> SocketAddr {
        SocketAddr::new(self.address, port)
    }

    pub(super) fn listeners(&self) -> impl Iterator<Item = SocketAddr> {
        [METANODE_PORT, DATANODE_PORT, METRICS_PORT].map(|port| self.at(port)).into_iter().chain(self.volmgr())
    }

    /// The directory and address of each node.
    pub(super) fn nodes(&self) -> Vec<(&'static Path, SocketAddr)> {
        let others = [(METANODE_DIR, self.at(METANODE_PORT)), (DATANODE_DIR, self.at(DATANODE_PORT))];
        let all = self.volmgr().map(|listen| (VOLMGR_DIR, listen)).into_iter().chain(others);
        all.map(|(dir, listen)| (Path::new(dir), listen)).collect()
    }

    pub(super) fn directories(&self) -> impl Iterator<Item = &Path> {
        self.disks.iter().map(PathBuf::as_path).chain([VOLMGR_DIR, METANODE_DIR, DATANODE_DIR].map(Path::new))
    }

    /// Strings and lists are written as JSON, which TOML reads alike.
    pub(super) fn config(&self) -> String {
        let section = |name, dir, listen: SocketAddr| format!("\n{name}\ndir = \"{dir}\"\nlisten = \"{listen}\"\n");
        let disks: Value = self.disks.iter().map(|disk| disk.to_string_lossy()).collect();
        [
            format!("volmgrs = {}\nsecure = true\nmetrics = \"{}\"\n", json!(self.volmgrs), self.at(METRICS_PORT)),
            self.volmgr().map(|listen| section("[volmgr]", VOLMGR_DIR, listen)).unwrap_or_default(),
            section("[metanode]", METANODE_DIR, self.at(METANODE_PORT)),
            section("[[datanode]]", DATANODE_DIR, self.at(DATANODE_PORT)),
            format!("disks = {disks}\n"),
        ]
        .concat()
    }

    /// Whether a configuration has the same nodes, disks and volume managers. Other settings may have been added.
    pub(super) fn matches(&self, roles: &[RoleConfig]) -> bool {
        roles.iter().map(|role| (role.dir.as_path(), role.listen)).eq(self.nodes())
            && roles.iter().all(|role| role.volmgrs.as_ref() == Some(&self.volmgrs))
            && roles.iter().all(|role| role.kind != RoleKind::Datanode || role.disks == self.disks)
    }

    /// The command for another host with the same disks.
    pub(super) fn join_command(&self) -> String {
        let disks: Vec<String> = self.disks.iter().map(shell_quoted).collect();
        let volmgrs = shell_quoted(&self.volmgrs);
        format!("holdfast setup server --volmgr {volmgrs} {}", disks.join(" "))
    }
}

#[cfg(test)]
mod tests {
    use holdfast_host::config::Config;

    use super::*;

    fn layout(address: &str, disk: &str) -> Layout {
        let quorum = vec!["[fd00::1]:7500".parse().unwrap()];
        Layout { volmgrs: "first:7500".into(), quorum, address: address.parse().unwrap(), disks: vec![disk.into()] }
    }

    #[test]
    fn the_file_describes_its_layout_and_only_a_listed_host_has_a_volume_manager() {
        for (address, roles_count) in [("fd00::1", 3), ("10.0.0.2", 2)] {
            let wanted = layout(address, r#"/srv/a "disk\"#);
            let roles = toml::from_str::<Config>(&wanted.config()).unwrap().roles(None, None, false).unwrap();
            assert_eq!(roles.len(), roles_count);
            assert!(wanted.matches(&roles) && !layout(address, "/srv/b").matches(&roles));
            assert!(!Layout { volmgrs: "other".into(), ..wanted }.matches(&roles));
        }
    }
}
