//! The simultaneous failures that a volume survives: as the volume manager reports them, or as planned. Pure.

use std::fmt;

use holdfast_proto::control::{self, FailureDomain, Volume};
use holdfast_proto::storage::Layout;

use crate::text::counted;

const KINDS: [FailureDomain; 4] = [FailureDomain::Zone, FailureDomain::Rack, FailureDomain::Host, FailureDomain::Disk];

/// The number of zones, or racks, or hosts, or disks that may fail together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tolerance([u32; 4]);

impl Tolerance {
    /// Of chunks whose shards are in different domains of this kind.
    pub fn of_layout(layout: &Layout, domain: FailureDomain) -> Self {
        let zones_count = layout.parity_shards * layout.zones_count / layout.width().max(1);
        Self(KINDS.map(|kind| if kind <= domain.max(FailureDomain::Disk) { layout.parity_shards } else { zones_count }))
    }

    fn reported(control::Tolerance { zones, racks, hosts, disks }: control::Tolerance) -> Self {
        Self([zones, racks, hosts, disks])
    }

    /// Of a Raft group in different domains of this kind, spread evenly over three zones if `has_zones`.
    pub(crate) fn of_planned_replicas(count: u32, domain: FailureDomain, has_zones: bool) -> Self {
        let minority = count.saturating_sub(1) / 2;
        Self(KINDS.map(|kind| if kind <= domain { minority } else { minority.min(has_zones.into()) }))
    }

    /// The counts with the names of their kinds, the widest first.
    pub fn counts(self) -> impl Iterator<Item = (String, u32)> {
        KINDS.into_iter().map(|kind| kind.as_str_name().to_lowercase()).zip(self.0)
    }

    /// The number of disks.
    pub fn disks_count(self) -> u32 {
        let Self([.., disks]) = self;
        disks
    }

    /// "1 host, 2 disks", after the widest other kind that may fail.
    fn in_hosts_and_disks(self) -> String {
        let wider = self.counts().take(2).find(|(_, count)| *count > 0);
        let words = wider.into_iter().chain(self.counts().skip(2)).map(|(kind, count)| counted(count.into(), &kind));
        Vec::from_iter(words).join(", ")
    }

    fn weaker(self, other: Self) -> Self {
        Self(std::array::from_fn(|kind| self.0[kind].min(other.0[kind])))
    }
}

/// "1 zone or 6 disks": a kind is omitted if a wider one has the same count.
impl fmt::Display for Tolerance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut counts: Vec<_> = self.counts().filter(|(_, count)| *count > 0).collect();
        counts.dedup_by_key(|(_, count)| *count);
        let words: Vec<String> = counts.iter().map(|(kind, count)| counted((*count).into(), kind)).collect();
        if words.is_empty() { f.write_str("no failure") } else { f.write_str(&words.join(" or ")) }
    }
}

/// The tolerance of both parts of a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Survival {
    /// Of the weakest layout that has data or receives it.
    pub data: Tolerance,
    /// Of the table's quorum.
    pub metadata: Tolerance,
}

impl Survival {
    /// Its current fault tolerance. `None` unless it is active, and its volume manager reports it.
    pub fn of(volume: &Volume) -> Option<Self> {
        let control::Survival { data, metadata, .. } = volume.survival?;
        Some(Self { data: Tolerance::reported(data?), metadata: Tolerance::reported(metadata?) })
    }

    /// The weaker of the two, for each kind of failure.
    pub fn overall(self) -> Tolerance {
        self.data.weaker(self.metadata)
    }
}

impl fmt::Display for Survival {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (data: {}; metadata: {})", self.overall(), self.data, self.metadata)
    }
}

/// The failures after which a volume also takes `writes`, and `new mounts`. Neither exceeds what it survives.
pub fn of_uses(volume: &Volume) -> Option<[(&'static str, Tolerance); 2]> {
    let (overall, control::Survival { writes, volmgrs, .. }) = (Survival::of(volume)?.overall(), volume.survival?);
    let limited =
        |limit: Option<control::Tolerance>| limit.map_or(overall, |it| overall.weaker(Tolerance::reported(it)));
    Some([("writes", limited(writes)), ("new mounts", limited(volmgrs))])
}

/// A volume's current fault tolerance, as every page words it. Remarks follow after semicolons.
pub fn summary(volume: &Volume) -> Option<String> {
    let (overall, reported) = (Survival::of(volume)?.overall().in_hosts_and_disks(), volume.survival?);
    if reported.is_exceeded {
        return Some("exceeded".to_owned());
    }
    let uses = of_uses(volume)?.map(|(name, tolerance)| (name, tolerance.in_hosts_and_disks()));
    let lower = uses.iter().filter(|(_, text)| *text != overall).map(|(name, text)| format!("; for {name} {text}"));
    let sharing = if reported.shares_devices { "; disks share a device" } else { "" };
    Some(format!("{overall}{}{sharing}", String::from_iter(lower)))
}

/// The [`summary`], followed by the figures of both parts.
pub fn details(volume: &Volume) -> Option<String> {
    let Survival { data, metadata } = Survival::of(volume)?;
    Some(format!(
        "{} (data: {}; metadata: {})",
        summary(volume)?,
        data.in_hosts_and_disks(),
        metadata.in_hosts_and_disks()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_survives_the_weaker_of_its_parts() {
        let volume = |is_exceeded, shares_devices| {
            let data = Some(control::Tolerance { zones: 1, racks: 1, hosts: 1, disks: 6 });
            let metadata = Some(control::Tolerance { zones: 0, racks: 0, hosts: 2, disks: 2 });
            let survival =
                Some(control::Survival { data, metadata, is_exceeded, shares_devices, ..Default::default() });
            Volume { survival, ..Volume::default() }
        };
        let text = "1 host, 2 disks (data: 1 zone, 1 host, 6 disks; metadata: 2 hosts, 2 disks)";
        assert_eq!(details(&volume(false, false)).unwrap(), text);
        assert_eq!(summary(&volume(false, true)).unwrap(), "1 host, 2 disks; disks share a device");
        assert_eq!(summary(&volume(true, true)).unwrap(), "exceeded");
        assert_eq!(summary(&Volume::default()), None);
    }

    #[test]
    fn writes_and_new_mounts_are_named_only_if_they_survive_less() {
        let of = |count| Some(control::Tolerance { zones: 0, racks: 0, hosts: count, disks: count });
        let text = |(writes, volmgrs)| {
            let survival = control::Survival { data: of(2), metadata: of(1), writes, volmgrs, ..Default::default() };
            summary(&Volume { survival: Some(survival), ..Volume::default() }).unwrap()
        };
        assert_eq!(text((None, of(2))), "1 host, 1 disk");
        assert_eq!(text((of(0), of(1))), "1 host, 1 disk; for writes 0 hosts, 0 disks");
        assert_eq!(text((of(1), of(0))), "1 host, 1 disk; for new mounts 0 hosts, 0 disks");
    }
}
