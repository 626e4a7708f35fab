//! The parameters of a StorageClass, and requested sizes. Pure.

use std::collections::BTreeMap;

use holdfast_admin::volume::{compression_name, storage_of};
use holdfast_client_fuse::options::csi_parameters;
use holdfast_common::InodeId;
use holdfast_erasure::CodeMode;
use holdfast_process::units::{parse_duration, parse_quota};
use holdfast_proto::control::{CreateVolumeRequest, FailureDomain, Volume};
use holdfast_proto::snapshots::check_name;
use holdfast_proto::storage::Compression;
use holdfast_proto::volume::{Policy, Schedule};

use crate::capability::{ENFORCE, asks_enforcement, is_read_write_once};
use crate::error::{Error, Result};
use crate::names::digest;
use crate::wire::{CapacityRange, VolumeCapability};

/// The parameters that configure a volume. The [`switches`] configure its mounts.
const NAMES: &str = "code, label, zones, failureDomain, compression, encrypt, replicas, asyncdirs, trash, trashSize, trashWhenFull, snapshotSchedules, rootMode";

const CACHE_DIR: &str = "cache_dir";
/// Parameters that are mount options with the same values.
const CACHE_OPTIONS: [&str; 4] = [CACHE_DIR, "cache_size", "cache_group", "cache_port"];

/// The parameters that become attributes of the PersistentVolumes to which they apply.
fn switches() -> impl Iterator<Item = &'static str> {
    csi_parameters().map(|(name, _)| name).chain([ENFORCE]).chain(CACHE_OPTIONS)
}

/// Without those that the sidecars add, such as the claim's name.
pub(crate) fn own(parameters: &BTreeMap<String, String>) -> impl Iterator<Item = (&String, &String)> {
    parameters.iter().filter(|(name, _)| !name.starts_with("csi.storage.k8s.io/"))
}

/// Whether its attributes or mount options limit a volume with these access modes to one node.
pub(crate) fn is_exclusive(attributes: &BTreeMap<String, String>, modes: &[VolumeCapability]) -> Result<bool> {
    Ok((is_on(attributes, ENFORCE)? || modes.iter().any(asks_enforcement)) && modes.iter().all(is_read_write_once))
}

/// Whether a ReadWriteOnce volume does not say if its mode is enforced: an administrator or release 0.3.0 has created it.
pub(crate) fn is_undecided(attributes: &BTreeMap<String, String>, modes: &[VolumeCapability]) -> bool {
    !attributes.contains_key(ENFORCE) && modes.iter().all(is_read_write_once)
}

/// The mount options that attributes ask for.
pub(crate) fn mount_options(attributes: &BTreeMap<String, String>, volume_id: &str) -> Result<Vec<String>> {
    let given = csi_parameters().filter(|(on, _)| attributes.contains_key(*on));
    let switches = given.map(|(on, off)| Ok(if is_on(attributes, on)? { on } else { off }.to_owned()));
    // Each mount locks its directory.
    let below = format!("/{}", digest(volume_id.as_bytes()));
    let option = |(name, value)| format!("{name}={value}{}", if name == CACHE_DIR { below.as_str() } else { "" });
    switches.chain(cache_settings(attributes)?.into_iter().map(option).map(Ok)).collect()
}

/// `holdfast mount` checks the values. A comma would begin another option.
fn cache_settings(settings: &BTreeMap<String, String>) -> Result<Vec<(&'static str, &str)>> {
    let given = CACHE_OPTIONS.into_iter().filter_map(|name| Some((name, settings.get(name)?.trim())));
    let check = |(name, value): (&'static str, _)| match value {
        _ if name == CACHE_DIR && !str::starts_with(value, '/') => Err(Error::invalid(name, value, "an absolute path")),
        _ if !settings.contains_key(CACHE_DIR) => Err(Error::Missing("parameter cache_dir")),
        _ if str::contains(value, ',') => Err(Error::invalid(name, value, "a value without a comma")),
        _ => Ok((name, value)),
    };
    given.map(check).collect()
}

fn is_on(settings: &BTreeMap<String, String>, name: &'static str) -> Result<bool> {
    let Some(value) = settings.get(name) else { return Ok(false) };
    boolean(&value.trim().to_uppercase()).ok_or_else(|| Error::invalid(name, value, "true or false"))
}

/// The attributes of a new PersistentVolume. A node learns only its first access mode, so all of them are checked here.
pub(crate) fn attributes(
    parameters: &BTreeMap<String, String>,
    modes: &[VolumeCapability],
) -> Result<BTreeMap<String, String>> {
    let is_wanted = !parameters.contains_key(ENFORCE) || is_on(parameters, ENFORCE)?;
    let enforce = modes.iter().any(is_read_write_once).then(|| is_wanted && modes.iter().all(is_read_write_once));
    let mut attributes = BTreeMap::from_iter(enforce.map(|it| (ENFORCE.to_owned(), it.to_string())));
    for (name, _) in csi_parameters().filter(|(name, _)| parameters.contains_key(*name)) {
        attributes.insert(name.to_owned(), is_on(parameters, name)?.to_string());
    }
    attributes.extend(cache_settings(parameters)?.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())));
    Ok(attributes)
}

pub(crate) struct Parameters {
    /// Lacks the name and the quota.
    pub(crate) creation: CreateVolumeRequest,
    pub(crate) root_mode: Option<u32>,
    /// Has only the settings of the trash.
    pub(crate) policy: Policy,
    pub(crate) schedules: Vec<Schedule>,
}

impl Parameters {
    pub(crate) fn parse(parameters: &BTreeMap<String, String>) -> Result<Self> {
        let creation = CreateVolumeRequest::with_code(None);
        let mut parsed = Self { creation, root_mode: None, policy: Policy::default(), schedules: Vec::new() };
        own(parameters)
            .filter(|(name, _)| switches().all(|it| it != name.as_str()))
            .try_for_each(|(name, value)| parsed.set(name, value.trim()))?;
        Ok(parsed)
    }

    fn set(&mut self, name: &str, value: &str) -> Result<()> {
        let expected = |what| Error::invalid("parameter", format!("{name}: {value}"), what);
        let (creation, upper) = (&mut self.creation, value.to_uppercase());
        let options = creation.options.get_or_insert_default();
        match name {
            "code" => {
                let code: CodeMode = value.parse().map_err(|_| expected("K+M with at most 64 shards, such as 4+2"))?;
                (creation.data_shards, creation.parity_shards) = (code.k().into(), code.m().into());
                creation.is_code_default = false;
            }
            "label" | "zones" if upper == "NONE" => {}
            "trash" | "snapshotSchedules" if upper == "NONE" || upper == "OFF" => {}
            "label" => value.clone_into(&mut options.label),
            "zones" => options.zones_count = value.parse().map_err(|_| expected("2 or 3"))?,
            "replicas" => options.replicas_count = value.parse().map_err(|_| expected("3 or 5"))?,
            "failureDomain" => {
                let domain = FailureDomain::from_str_name(&upper);
                creation.set_failure_domain(domain.ok_or_else(|| expected("disk, host, rack or zone"))?);
            }
            "compression" => {
                options
                    .set_compression(Compression::from_str_name(&upper).ok_or_else(|| expected("none, lz4 or zstd"))?);
            }
            "encrypt" => options.encrypt = boolean(&upper).ok_or_else(|| expected("true or false"))?,
            "asyncdirs" => creation.async_dirs = boolean(&upper).ok_or_else(|| expected("true or false"))?,
            "trash" => {
                self.policy.trash_s = parse_duration(value).map_err(|_| expected("a duration, such as 7d"))?.as_secs();
            }
            "trashSize" => {
                self.policy.trash_limit_bytes = parse_quota(value).map_err(|_| expected("a size, such as 10G"))?;
            }
            "trashWhenFull" if upper == "KEEP" || upper == "PURGE" => self.policy.trash_yields = upper == "PURGE",
            "trashWhenFull" => return Err(expected("keep or purge")),
            "snapshotSchedules" => {
                let form = "NAME=PERIOD:COUNT with distinct names, such as hourly=1h:24,daily=1d:30";
                self.schedules = schedules(value).ok_or_else(|| expected(form))?;
            }
            "rootMode" => {
                let mode = u32::from_str_radix(value, 8).ok().filter(|mode| *mode <= 0o7777);
                self.root_mode = Some(mode.ok_or_else(|| expected("an octal mode, such as 0777"))?);
            }
            _ => {
                let switches = Vec::from_iter(switches()).join(", ");
                return Err(Error::invalid("parameter", name, &format!("one of {NAMES}, {switches}")));
            }
        }
        Ok(())
    }

    /// The first setting in which an existing volume differs.
    pub(crate) fn difference(&self, volume: &Volume) -> Option<&'static str> {
        let (wanted, storage) = (&self.creation, storage_of(volume));
        let (options, layout) = (wanted.options.clone().unwrap_or_default(), storage.layout(0));
        let asked = [(wanted.data_shards, wanted.parity_shards)];
        let codes = if wanted.is_code_default { &holdfast_proto::classes::DEFAULT_CODES[..] } else { &asked };
        let settings = [
            ("code", codes.contains(&(volume.data_shards, volume.parity_shards))),
            ("layout", layout.is_some_and(|it| it.label == options.label && it.zones_count == options.zones_count)),
            ("failure domain", [0, volume.failure_domain].contains(&wanted.failure_domain)),
            ("compression", compression_name(options.compression()) == compression_name(storage.compression())),
            ("encryption", options.encrypt == storage.is_encrypted),
            ("number of replicas", [0, volume.replicas_count].contains(&options.replicas_count)),
            ("asyncdirs setting", wanted.async_dirs == volume.async_dirs),
        ];
        settings.into_iter().find(|(_, is_equal)| !is_equal).map(|(name, _)| name)
    }

    /// Likewise, for the settings that its metanodes keep.
    pub(crate) fn retention_difference(&self, policy: &Policy, schedules: &[Schedule]) -> Option<&'static str> {
        let trash = |it: &Policy| (it.trash_s, it.trash_limit_bytes, it.trash_yields);
        let has_same_schedules =
            schedules.len() == self.schedules.len() && schedules.iter().all(|it| self.schedules.contains(it));
        (trash(policy) != trash(&self.policy))
            .then_some("trash")
            .or((!has_same_schedules).then_some("snapshot schedule"))
    }
}

fn schedules(list: &str) -> Option<Vec<Schedule>> {
    let mut all = Vec::<Schedule>::new();
    for item in list.split(',') {
        let (name, rest) = item.split_once('=')?;
        let (period, count) = rest.split_once(':')?;
        let name = check_name(name.trim()).ok().filter(|name| all.iter().all(|it| it.name != *name))?;
        all.push(Schedule {
            directory: InodeId::ROOT.0,
            name: name.to_owned(),
            period_s: parse_duration(period.trim()).ok().filter(|it| !it.is_zero())?.as_secs(),
            keep_count: count.trim().parse().ok().filter(|it| *it > 0)?,
        });
    }
    Some(all)
}

fn boolean(upper: &str) -> Option<bool> {
    match upper {
        "TRUE" | "ON" | "YES" => Some(true),
        "FALSE" | "OFF" | "NO" => Some(false),
        _ => None,
    }
}

/// Bounds of a quota. As in a quota, 0 means none.
#[derive(Clone, Copy)]
pub(crate) struct Capacity {
    required_bytes: u64,
    limit_bytes: u64,
}

impl Capacity {
    pub(crate) fn check(CapacityRange { required_bytes, limit_bytes }: CapacityRange) -> Result<Self> {
        if required_bytes < 0 || (limit_bytes != 0 && limit_bytes < required_bytes) {
            let range = format!("{required_bytes} to {limit_bytes}");
            return Err(Error::invalid("capacity range", range, "positive sizes in ascending order"));
        }
        Ok(Self { required_bytes: required_bytes.unsigned_abs(), limit_bytes: limit_bytes.unsigned_abs() })
    }

    pub(crate) fn quota_bytes(self) -> u64 {
        if self.required_bytes == 0 { self.limit_bytes } else { self.required_bytes }
    }

    pub(crate) fn admits(self, quota_bytes: u64) -> bool {
        let bound = |bytes| if bytes == 0 { u64::MAX } else { bytes };
        (self.required_bytes..=bound(self.limit_bytes)).contains(&bound(quota_bytes))
    }
}

/// CSI's sizes are signed.
pub(crate) fn signed(count: u64) -> i64 {
    count.try_into().unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(name: &str, value: &str) -> Result<Parameters> {
        Parameters::parse(&[(name.to_owned(), value.to_owned())].into())
    }

    #[test]
    fn the_trash_and_schedules_are_compared_by_their_values() {
        let schedule =
            |name: &str, period_s, keep_count| Schedule { directory: 1, name: name.into(), period_s, keep_count };
        let (unset, both) = (Policy::default(), vec![schedule("daily", 86_400, 30), schedule("hourly", 3600, 24)]);
        for (name, value, policy, schedules) in [
            ("trash", "2h", Policy { trash_s: 7200, ..Policy::default() }, Vec::new()),
            ("trashSize", "1Gi", Policy { trash_limit_bytes: 1 << 30, ..Policy::default() }, Vec::new()),
            ("trashWhenFull", "purge", Policy { trash_yields: true, ..Policy::default() }, Vec::new()),
            ("snapshotSchedules", "hourly=60min:24, daily=1d:30", Policy::default(), both),
        ] {
            let parsed = parse(name, value).unwrap();
            assert_eq!(parsed.retention_difference(&policy, &schedules), None, "{name}");
            assert!(parsed.retention_difference(&unset, &[]).is_some(), "{name}");
            assert!(parse("trash", "off").unwrap().retention_difference(&policy, &schedules).is_some(), "{name}");
        }
    }

    #[test]
    fn a_parameter_that_is_a_mount_option_reaches_the_mount_through_an_attribute() {
        let options = |value: &str| {
            let parameters = BTreeMap::from([("hard".to_owned(), value.to_owned())]);
            mount_options(&attributes(&parameters, &[]).ok()?, "").ok()
        };
        assert_eq!(["true", " No", "maybe"].map(options), [Some(vec!["hard".into()]), Some(vec!["soft".into()]), None]);
        assert!(parse("hard", "true").is_ok() && parse("soft", "true").is_err());
        assert!(mount_options(&BTreeMap::new(), "").unwrap().is_empty());
    }

    #[test]
    fn each_volume_of_a_class_gets_a_cache_directory_of_its_own() {
        let options = |pairs: &[(&str, &str)], volume_id| {
            let parameters = pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
            Parameters::parse(&parameters).ok()?;
            mount_options(&attributes(&parameters, &[]).ok()?, volume_id).ok()
        };
        let [a, b] = ["a", "b"].map(|id| options(&[("cache_dir", "/ssd"), ("cache_group", " gpu")], id).unwrap());
        assert!(a[0].starts_with("cache_dir=/ssd/") && a[0] != b[0] && a[1] == "cache_group=gpu", "{a:?}");
        for bad in [("cache_group", "gpu"), ("cache_dir", "ssd"), ("cache_dir", "/ssd,credential=none")] {
            assert_eq!(options(&[bad], "a"), None);
        }
    }

    #[test]
    fn a_bad_trash_or_schedule_is_an_invalid_argument_that_names_the_parameter() {
        let trash = [("trash", "7"), ("trash", "30M"), ("trashSize", "big"), ("trashWhenFull", "true")];
        let schedules = ["", "a", "a=1h", "=1h:1", "a/b=1h:1", "a=0:1", "a=1h:0", "a=1h:-1", "a=1h:1,a=1d:1"];
        for (name, value) in trash.into_iter().chain(schedules.map(|it| ("snapshotSchedules", it))) {
            let status = tonic::Status::from(parse(name, value).err().expect(value));
            assert_eq!(status.code(), tonic::Code::InvalidArgument);
            assert!(status.message().contains(&format!("'{name}: {value}'")), "{status}");
        }
    }
}
