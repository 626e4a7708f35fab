//! The file that says which roles a host has, as `holdfast format` and `holdfast serve` read it.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use holdfast_control::Volmgrs;
use serde::Deserialize;

use crate::logging::Logging;
use crate::roles::{RoleConfig, RoleKind};

/// Roles of a host.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Config {
    /// Volume managers of the cluster, any of them. Not needed beside the only one.
    volmgrs: Option<String>,
    /// Where Prometheus reads `/metrics`.
    pub(crate) metrics: Option<SocketAddr>,
    #[serde(default)]
    log: Logging,
    volmgr: Option<Simple>,
    metanode: Option<Simple>,
    #[serde(default)]
    datanode: Vec<Datanode>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Simple {
    dir: PathBuf,
    listen: SocketAddr,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Datanode {
    dir: PathBuf,
    disks: Vec<PathBuf>,
    listen: SocketAddr,
}

/// The host's configuration, unless told otherwise.
pub(crate) const CONFIG_DEFAULT: &str = "/etc/holdfast/holdfast.toml";

/// Environment variable with the addresses of volume managers.
const VOLMGR_VARIABLE: &str = "HOLDFAST_VOLMGR";

/// Volume managers that the environment names.
pub(crate) fn volmgrs_of_environment() -> Option<String> {
    std::env::var(VOLMGR_VARIABLE).ok().filter(|value| !value.is_empty())
}

/// Volume managers that this host's configuration names, if it has one.
pub(crate) fn volmgrs_of_host() -> Option<String> {
    let config = Config::read(Path::new(CONFIG_DEFAULT)).ok()?;
    config.volmgrs.or_else(|| config.volmgr.map(|volmgr| volmgr.listen.to_string()))
}

/// Settings of the log, by a configuration and the environment. Mistakes in the file are told by the command that uses it.
pub(crate) fn logging(path: Option<&Path>) -> Logging {
    path.and_then(|path| Config::read(path).ok()).map(|config| config.log).unwrap_or_default().with_environment()
}

impl Config {
    /// Reads a file. Its mistakes are told with their line.
    pub(crate) fn read(path: &Path) -> Result<Self> {
        let text = std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))?;
        Self::parse(&text).with_context(|| format!("{} is no configuration that can be used", path.display()))
    }

    fn parse(text: &str) -> Result<Self> {
        let config: Self = toml::from_str(text)?;
        config.log.filter()?;
        Ok(config)
    }

    /// The roles, all or those of one kind. `volmgrs` takes the place of what the file says; `joins`: its volume manager begins no cluster.
    pub(crate) fn roles(self, only: Option<RoleKind>, volmgrs: Option<String>, joins: bool) -> Result<Vec<RoleConfig>> {
        let volmgrs = volmgrs.or(self.volmgrs);
        let known = volmgrs.clone().or_else(|| self.volmgr.as_ref().map(|volmgr| volmgr.listen.to_string()));
        if let Some(known) = &known {
            known.parse::<Volmgrs>()?;
        }
        let mut roles = Vec::new();
        if let Some(Simple { dir, listen }) = self.volmgr {
            roles.push(RoleConfig::Volmgr { dir, listen, others: volmgrs, joins });
        }
        let has_nodes = self.metanode.is_some() || !self.datanode.is_empty();
        let Some(volmgr) = known.or_else(|| (!has_nodes).then(String::new)) else {
            bail!(
                "nothing says where the cluster is: name its volume managers in 'volmgrs', or give this host a [volmgr]"
            )
        };
        if let Some(Simple { dir, listen }) = self.metanode {
            roles.push(RoleConfig::Metanode { dir, listen, volmgr: volmgr.clone() });
        }
        for Datanode { dir, disks, listen } in self.datanode {
            if disks.is_empty() {
                bail!("the datanode in {} has no disks", dir.display());
            }
            roles.push(RoleConfig::Datanode { dir, disks, listen, volmgr: volmgr.clone() });
        }
        roles.retain(|role| only.is_none_or(|kind| role.kind() == kind));
        if roles.is_empty() {
            bail!("it has no {}", only.map_or("role: [volmgr], [metanode] or [[datanode]]", RoleKind::name));
        }
        roles.iter().try_for_each(RoleConfig::check_listen)?;
        Ok(roles)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: &str = r#"
        volmgrs = "10.0.0.1,10.0.0.2"
        [volmgr]
        dir = "/v"
        listen = "10.0.0.1:7400"
        [metanode]
        dir = "/m"
        listen = "10.0.0.1:7401"
        [[datanode]]
        dir = "/d1"
        disks = ["/disks/a", "/disks/b"]
        listen = "10.0.0.1:7402"
        [[datanode]]
        dir = "/d2"
        disks = ["/disks/c"]
        listen = "[fd00::1]:7403"
    "#;

    fn roles(text: &str, only: Option<RoleKind>) -> Result<Vec<RoleConfig>> {
        Config::parse(text)?.roles(only, None, false)
    }

    #[test]
    fn a_host_has_the_roles_that_its_file_names() {
        let all = roles(ALL, None).unwrap();
        let names: Vec<_> = all.iter().map(|role| (role.kind().name(), role.dir().to_str().unwrap())).collect();
        assert_eq!(names, [("volmgr", "/v"), ("metanode", "/m"), ("datanode", "/d1"), ("datanode", "/d2")]);
        let only = roles(ALL, Some(RoleKind::Metanode)).unwrap();
        assert!(matches!(&only[..], [RoleConfig::Metanode { volmgr, .. }] if volmgr == "10.0.0.1,10.0.0.2"));
    }

    #[test]
    fn what_cannot_be_meant_is_told() {
        let metanode = "[metanode]\ndir = \"/m\"\nlisten = \"10.0.0.1:7401\"\n";
        let cases = [
            ("", "it has no role"),
            ("[log]\nlevel = \"holdfast=loud\"", "is no level of the log"),
            (metanode, "nothing says where the cluster is"),
            (&format!("volmgrs = \"x y\"\n{metanode}"), "is no address of a volume manager"),
            (&format!("volmgrs = \"a\"\n{metanode}port = 3\n"), "port"),
            (&format!("volmgrs = \"a\"\n{}", metanode.replace("10.0.0.1", "0.0.0.0")), "one of this host's addresses"),
            ("volmgrs = \"a\"\n[[datanode]]\ndir = \"/d\"\ndisks = []\nlisten = \"10.0.0.1:1\"\n", "has no disks"),
        ];
        for (text, reason) in cases {
            let error = format!("{:#}", roles(text, None).unwrap_err());
            assert!(error.contains(reason), "{error} does not say: {reason}");
        }
    }
}
