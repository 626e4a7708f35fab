//! The file that says which roles a host has, as `holdfast format` and `holdfast serve` read it.

mod audit_trail;
mod backup;
mod console;
mod list;
mod nbd;
mod replication;
mod s3;
mod s3_setup;
mod up;

use std::net::SocketAddr;
use std::ops::Range;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use holdfast_control::Volmgrs;
use holdfast_datanode::{QUEUE_DEPTH_MAX, ReadOptions};
use holdfast_process::listen::Listen;
use holdfast_process::logging::Logging;
use holdfast_process::units::{parse_duration, parse_size};
use holdfast_volmgr::KeySource;
use serde::{Deserialize, Deserializer};

pub use self::audit_trail::AuditTrailConfig;
pub use self::backup::BackupScheduleArgs;
pub use self::console::ConsoleConfig;
pub use self::nbd::{NbdConfig, VolumePath};
pub use self::replication::{SenderConfig, parse_volume};
pub use self::s3::S3Config;
pub use self::s3_setup::S3Setup;
pub use self::up::{KeySourceArgs, UpArgs, VOLMGR_DEFAULT};
use crate::alert_target::AlertTarget;
use crate::roles::{RoleConfig, RoleKind};

/// Roles of a host.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// Volume managers of the cluster, any of them. Not needed beside the only one.
    #[serde(default, deserialize_with = "list::joined")]
    volmgrs: Option<String>,
    /// Where Prometheus reads `/metrics`.
    metrics: Option<Listen>,
    /// A node without a certificate does not start.
    secure: Option<bool>,
    /// A new cluster needs no credentials, and `status` accepts one that does not.
    #[serde(default)]
    open: bool,
    /// The metrics need no credential, even in a secure cluster.
    #[serde(default)]
    pub(crate) open_metrics: bool,
    #[serde(default)]
    pub(crate) log: Logging,
    volmgr: Option<Volmgr>,
    metanode: Option<Metanode>,
    #[serde(default)]
    datanode: Vec<Datanode>,
    #[serde(default)]
    pub(crate) nbd: Vec<NbdConfig>,
    pub(crate) s3: Option<S3Config>,
    pub(crate) console: Option<ConsoleConfig>,
    #[serde(default)]
    pub(crate) replication: Vec<SenderConfig>,
    #[serde(default)]
    pub(crate) audit_trail: Vec<AuditTrailConfig>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Volmgr {
    dir: PathBuf,
    listen: Listen,
    master_key_file: Option<PathBuf>,
    master_key_command: Option<String>,
    backup_dir: Option<PathBuf>,
    backup_interval: Option<String>,
    backup_keep: Option<std::num::NonZero<usize>>,
    webhook: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Metanode {
    dir: PathBuf,
    listen: Listen,
    #[serde(default, deserialize_with = "size")]
    memory: Option<u64>,
    leases: Option<std::num::NonZeroUsize>,
}

fn size<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    parse_size(&String::deserialize(from)?).map(Some).map_err(serde::de::Error::custom)
}

/// A number or a string.
fn ports<'de, D: Deserializer<'de>>(from: D) -> Result<Option<std::ops::RangeInclusive<u16>>, D::Error> {
    let value = toml::Value::deserialize(from)?;
    let text = value.as_integer().map(|it| it.to_string()).or_else(|| value.as_str().map(str::to_owned));
    holdfast_process::units::parse_ports(&text.unwrap_or_default()).map(Some).map_err(serde::de::Error::custom)
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Datanode {
    dir: PathBuf,
    #[serde(deserialize_with = "list::one_or_many")]
    disks: Vec<PathBuf>,
    listen: Listen,
    queue_depth: Option<u16>,
    io_uring: Option<bool>,
}

/// The host's configuration, unless told otherwise.
pub const CONFIG_DEFAULT: &str = "/etc/holdfast/holdfast.toml";

/// Environment variable with the addresses of volume managers.
const VOLMGR_VARIABLE: &str = "HOLDFAST_VOLMGR";

/// Volume managers that the environment names.
pub fn volmgrs_of_environment() -> Option<String> {
    std::env::var(VOLMGR_VARIABLE).ok().filter(|value| !value.is_empty())
}

/// Volume managers that this host's configuration names, if it has one.
pub fn volmgrs_of_host() -> Option<String> {
    let text = std::fs::read_to_string(CONFIG_DEFAULT).ok()?;
    let warn = |_: &anyhow::Error| {
        eprintln!("holdfast: warning: {CONFIG_DEFAULT} is invalid and is ignored; see 'holdfast serve --check-config'");
    };
    let config = Config::parse(&text).inspect_err(warn).ok()?;
    config.volmgrs.or_else(|| config.volmgr.map(|volmgr| volmgr.listen.as_str().to_owned()))
}

/// The directory of this host's volume manager, if it has one.
pub fn volmgr_dir_of_host() -> Option<PathBuf> {
    Config::read(Path::new(CONFIG_DEFAULT)).ok()?.volmgr_dir()
}

/// The directories and disks of this host's roles. Resolves no host name, so it works early in the boot.
pub(crate) fn directories_of_host() -> Vec<PathBuf> {
    let Ok(config) = Config::read(Path::new(CONFIG_DEFAULT)) else { return Vec::new() };
    let of_datanodes = config.datanode.into_iter().flat_map(|it| it.disks.into_iter().chain([it.dir]));
    of_datanodes.chain(config.volmgr.map(|it| it.dir)).chain(config.metanode.map(|it| it.dir)).collect()
}

/// Settings of the log, by a configuration and the environment. Mistakes in the file are told by the command that uses it.
pub fn logging(path: Option<&Path>) -> Logging {
    path.and_then(|path| Config::read(path).ok()).map(|config| config.log).unwrap_or_default().with_environment()
}

/// Names a character in the line of an error that looks like valid TOML and is not, as in text that was copied from a web page.
fn lookalike_in(text: &str, error: Option<Range<usize>>) -> Option<&'static str> {
    let start = text.get(..error?.start)?.rfind('\n').map_or(0, |at| at + 1);
    text[start..].lines().next()?.chars().find_map(|c| match c {
        '\u{a0}' | '\u{202f}' => Some("a no-break space"),
        '\u{2018}' | '\u{2019}' | '\u{201c}' | '\u{201d}' | '\u{201e}' => Some("a typographic quotation mark"),
        _ => None,
    })
}

impl Config {
    /// The directory of the volume manager, if there is one.
    pub fn volmgr_dir(&self) -> Option<PathBuf> {
        self.volmgr.as_ref().map(|volmgr| volmgr.dir.clone())
    }

    /// Reads a file. Its mistakes are told with their line.
    pub fn read(path: &Path) -> Result<Self> {
        let text = std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))?;
        Self::parse(&text).with_context(|| format!("invalid configuration file {}", path.display()))
    }

    fn parse(text: &str) -> Result<Self> {
        let config: Self = toml::from_str(text).map_err(|error| {
            // The message quotes the line, and is logged.
            let message = holdfast_process::urls::masked(&error.to_string());
            match lookalike_in(text, error.span()) {
                Some(name) => anyhow!("{message}this line contains {name}; retype it"),
                None => anyhow!(message),
            }
        })?;
        config.log.filter()?;
        ensure!(!(config.open && config.is_secure()), "set either 'secure' or 'open', not both");
        Ok(config)
    }

    /// Whether every node must have a certificate.
    pub(crate) fn is_secure(&self) -> bool {
        self.secure == Some(true)
    }

    /// Whether the cluster is open on purpose.
    pub(crate) fn is_open(&self) -> bool {
        self.open || self.secure == Some(false)
    }

    /// Where Prometheus reads `/metrics`.
    pub(crate) fn metrics(&self) -> Result<Option<SocketAddr>> {
        self.metrics.as_ref().map(Listen::resolve).transpose()
    }

    fn has_gateways(&self) -> bool {
        !self.nbd.is_empty()
            || self.s3.is_some()
            || self.console.is_some()
            || !self.replication.is_empty()
            || !self.audit_trail.is_empty()
    }

    /// The volume managers for nodes and gateways. `volmgrs` overrides the file.
    pub fn required_volmgrs(&self, volmgrs: Option<String>) -> Result<String> {
        let own = || self.volmgr.as_ref().map(|volmgr| volmgr.listen.as_str().to_owned());
        let known = volmgrs.or_else(|| self.volmgrs.clone()).or_else(own);
        let known = known.context("no volume manager is configured: set 'volmgrs', or add a [volmgr] section")?;
        known.parse::<Volmgrs>()?;
        Ok(known)
    }

    /// The roles, all or those of one kind. `volmgrs` takes the place of what the file says; `joins`: its volume manager begins no cluster.
    /// A host with gateways may have none.
    pub fn roles(self, only: Option<RoleKind>, volmgrs: Option<String>, joins: bool) -> Result<Vec<RoleConfig>> {
        let has_roles = self.volmgr.is_some() || self.metanode.is_some() || !self.datanode.is_empty();
        let volmgr = has_roles.then(|| self.required_volmgrs(volmgrs.clone())).transpose()?;
        let needs_role = only.is_some() || !self.has_gateways();
        let is_open = self.is_open();
        let volmgrs = volmgrs.or(self.volmgrs);
        let mut roles = Vec::new();
        if let Some(section) = self.volmgr {
            let alerts = section.webhook.as_deref().map(AlertTarget::new).transpose()?;
            let Volmgr { backup_dir, backup_keep, .. } = section;
            let backup_interval = section
                .backup_interval
                .as_deref()
                .map(parse_duration)
                .transpose()
                .context("invalid backup_interval")?;
            let backups = BackupScheduleArgs { backup_dir, backup_interval, backup_keep }.schedule()?;
            let master_key = match (section.master_key_file, section.master_key_command) {
                (Some(_), Some(_)) => bail!("set either master_key_file or master_key_command, not both"),
                (file, command) => file.map(KeySource::File).or(command.map(KeySource::Command)).unwrap_or_default(),
            };
            let role = RoleConfig::new(RoleKind::Volmgr, section.dir, section.listen.resolve()?, volmgrs);
            roles.push(RoleConfig { joins, is_open, master_key, backups, alerts, ..role });
        }
        if let Some(Metanode { dir, listen, memory, leases }) = self.metanode {
            let role = RoleConfig::new(RoleKind::Metanode, dir, listen.resolve()?, volmgr.clone());
            roles.push(RoleConfig { memory_limit_bytes: memory, leases_max: leases.map(usize::from), ..role });
        }
        for Datanode { dir, disks, listen, queue_depth, io_uring } in self.datanode {
            if let Some(depth) = queue_depth.filter(|depth| !(1..=QUEUE_DEPTH_MAX).contains(depth)) {
                bail!("invalid queue_depth {depth}: expected 1 to {QUEUE_DEPTH_MAX}");
            }
            if disks.is_empty() {
                bail!("the datanode in {} has no disks", dir.display());
            }
            let role = RoleConfig::new(RoleKind::Datanode, dir, listen.resolve()?, volmgr.clone());
            roles.push(RoleConfig {
                disks,
                reads: ReadOptions { queue_depth, io_uring: io_uring.unwrap_or(true) },
                ..role
            });
        }
        roles.retain(|role| only.is_none_or(|kind| role.kind == kind));
        if roles.is_empty() && needs_role {
            bail!("no {} section", only.map_or("[volmgr], [metanode] or [[datanode]]", RoleKind::name));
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
        let names: Vec<_> = all.iter().map(|role| (role.kind.name(), role.dir.to_str().unwrap())).collect();
        assert_eq!(names, [("volmgr", "/v"), ("metanode", "/m"), ("datanode", "/d1"), ("datanode", "/d2")]);
        let only = roles(ALL, Some(RoleKind::Metanode)).unwrap();
        assert!(
            matches!(&only[..], [RoleConfig { kind: RoleKind::Metanode, volmgrs: Some(list), .. }] if list == "10.0.0.1,10.0.0.2")
        );
    }

    #[test]
    fn a_list_a_single_disk_and_a_host_name_are_accepted() {
        let text = ALL
            .replace(r#""10.0.0.1,10.0.0.2""#, r#"["10.0.0.1", "node2:7500"]"#)
            .replace(r#"["/disks/c"]"#, r#""/disks/c""#)
            .replace("[fd00::1]", "localhost");
        let last = roles(&text, None).unwrap().pop().unwrap();
        assert_eq!(
            (last.volmgrs.as_deref(), last.listen.to_string()),
            (Some("10.0.0.1,node2:7500"), "127.0.0.1:7403".into())
        );
        assert_eq!(last.disks, [PathBuf::from("/disks/c")]);
    }

    #[test]
    fn a_datanode_takes_its_read_options_from_the_file() {
        let with = |lines: &str| {
            roles(&ALL.replace("[[datanode]]", &format!("[[datanode]]\n{lines}")), Some(RoleKind::Datanode))
        };
        assert_eq!(with("").unwrap()[0].reads, ReadOptions::default());
        let set = with("queue_depth = 64\nio_uring = false").unwrap();
        assert_eq!(set[0].reads, ReadOptions { queue_depth: Some(64), io_uring: false });
        assert!(with("queue_depth = 0").is_err() && with("queue_depth = 1025").is_err());
    }

    #[test]
    fn a_metanode_takes_its_memory_limit_from_the_file() {
        let with =
            |line: &str| roles(&ALL.replace("[metanode]", &format!("[metanode]\n{line}")), Some(RoleKind::Metanode));
        assert!(matches!(with("").unwrap()[..], [RoleConfig { memory_limit_bytes: None, .. }]));
        let limited = with("memory = '2M'").unwrap();
        assert!(matches!(limited[..], [RoleConfig { memory_limit_bytes: Some(0x20_0000), .. }]));
        assert!(matches!(with("leases = 5000").unwrap()[..], [RoleConfig { leases_max: Some(5000), .. }]));
        assert!(with("leases = 0").is_err());
        assert!(with("memory = 'much'").unwrap_err().to_string().contains("invalid size 'much'"));
    }

    #[test]
    fn what_cannot_be_meant_is_told() {
        let metanode = "[metanode]\ndir = \"/m\"\nlisten = \"10.0.0.1:7401\"\n";
        let cases = [
            ("", "no [volmgr], [metanode] or [[datanode]] section"),
            ("[log]\nlevel = \"holdfast=loud\"", "invalid log level"),
            ("# one\nvolmgrs =\u{a0}\"a\"", "this line contains a no-break space"),
            ("volmgrs = \u{201c}a\u{201d}", "a typographic quotation mark"),
            (&ALL.replace("[volmgr]", "[volmgr]\nmaster_key_file = 'a'\nmaster_key_command = 'b'"), "not both"),
            ("secure = true\nopen = true", "not both"),
            ("[s3]\nwebhooks = \"a=http://h/secret\"", "webhooks = \"a=http://********\""),
            ("[[audit_trail]]\nvolume = ''\nto = '/log'", "line 2"),
            ("[[audit_trail]]\nvolume = 'host/demo'\nto = '/log'", "expected a volume name"),
            ("[[replication]]\nvolume = ''", "line 2"),
            ("volmgrs = 7400", "a string or a list of strings"),
            (&metanode.replace(":7401", ""), "line 3"),
            (metanode, "no volume manager is configured"),
            (&format!("volmgrs = \"x y\"\n{metanode}"), "invalid volume manager address"),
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
