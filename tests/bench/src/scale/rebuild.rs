//! Rebuilds, rebalancing and new writes on 20 hosts with disks of 20 TB, decided by the real volume manager, upkeep and healer.
//!
//! A simulated slot has fewer shards than a real one, and times are multiplied by that ratio. Shards, orders and timers keep their real
//! sizes, so pauses and the tail of a rebuild weigh more than they would.

mod cluster;
mod disks;
mod volume;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, ensure};
use holdfast_common::{DiskId, GroupId};
use holdfast_proto::control::SetHealingRequest;
use holdfast_proto::meta::GroupSlot;

use super::report::{Context, Method, Row};
use cluster::{Cluster, HOSTS_COUNT, Shape};
use disks::SHARD_US;
use volume::{DATA_SHARDS, SHARD_BYTES, WIDTH};

/// 2,096 slots of 8 GiB fill a disk to 90%.
const FULL: Shape =
    Shape { disks_per_host: 12, used_percent: 90, volumes_count: 1, slots_per_disk: 2096, chunks_per_group: 48 };
const SMALL: Shape =
    Shape { disks_per_host: 6, used_percent: 70, volumes_count: 2, slots_per_disk: 192, chunks_per_group: 32 };
const TIME_TARGET: &str = "within 1.5 times the ideal";

pub(super) fn measure(context: &Context) -> Result<Vec<Row>> {
    let mut cluster = Cluster::new(context.size(SMALL, FULL))?;
    cluster.add_datanode(1, 1)?;
    cluster.beat()?;
    let beside_empty = lose_disk(&mut cluster, 22)?;
    let mut rows = vec![beside_empty.transfer.row("Rebuild of a disk beside an empty one")];
    rows.extend(beside_empty.count_rows());
    if context.small {
        rows.push(write_busily(&mut cluster)?);
        return Ok(rows);
    }
    let mut cluster = Cluster::new(Shape { volumes_count: 100, slots_per_disk: 360, ..FULL })?;
    rows.push(lose_disk(&mut cluster, 13)?.transfer.row("Rebuild of a disk with 100 volumes"));
    // The rebuild of a host must leave a tenth free.
    let roomy = Shape { used_percent: 80, slots_per_disk: 96, chunks_per_group: 64, ..FULL };
    rows.push(lose_host(&mut Cluster::new(roomy)?, 5)?.transfer.row("Rebuild of a host with two datanodes"));
    rows.push(add_host(&mut Cluster::new(roomy)?)?);
    let mut cluster = Cluster::new(roomy)?;
    cluster.add_datanode(1, 1)?;
    rows.push(write_busily(&mut cluster)?);
    Ok(rows)
}

/// The members that the volume manager gives to a volume's first block groups on 240 disks.
pub(super) fn placed_groups(count: u64) -> Result<Vec<Vec<GroupSlot>>> {
    let slots_per_disk = (count * u64::from(WIDTH)).div_ceil(HOSTS_COUNT * FULL.disks_per_host as u64);
    let cluster = Cluster::new(Shape { slots_per_disk, ..FULL })?;
    let table = &cluster.volumes[0].leader.table;
    (1..=count).map(|id| table.group(GroupId(id)).map(|group| group.slots).context("a group is missing")).collect()
}

/// Shards that were written, in simulated time.
struct Transfer {
    shape: Shape,
    shards_count: u64,
    took_us: u64,
    ideal_us: u64,
}

impl Transfer {
    fn row(&self, subject: &str) -> Row {
        let shard_bytes = self.shape.slot_bytes() as f64 / f64::from(self.shape.chunks_per_group);
        let hours = |us: u64| us as f64 * shard_bytes / f64::from(SHARD_BYTES) / 3.6e9;
        let (took, ideal, terabytes) =
            (hours(self.took_us), hours(self.ideal_us), self.shards_count as f64 * shard_bytes / 1e12);
        let measured = format!("{terabytes:.0} TB in {took:.1} h, {:.2} times the ideal of {ideal:.1} h", took / ideal);
        Row::new(subject, TIME_TARGET, measured, Method::Simulated, self.took_us * 2 <= self.ideal_us * 3)
    }
}

struct Rebuild {
    transfer: Transfer,
    /// The most shards that one disk has read, and written.
    reads_max: u64,
    writes_max: u64,
    /// The copysets of the affected groups, before and after.
    sets_counts: [usize; 2],
    slots_count: u64,
    /// Groups that the healers examined beyond one pass over all.
    examined_count: u64,
}

impl Rebuild {
    fn count_rows(&self) -> [Row; 3] {
        let percent = |count: u64| count as f64 * 100.0 / self.transfer.shards_count as f64;
        let (read, written) = (percent(self.reads_max) / f64::from(DATA_SHARDS), percent(self.writes_max));
        let ([before, after], examined) = (self.sets_counts, self.examined_count.div_ceil(self.slots_count));
        [
            (
                "Largest share of one disk in that rebuild",
                "3% of the reads, 7% of the writes",
                format!("{read:.1}%, {written:.1}%"),
                read <= 3.0 && written <= 7.0,
            ),
            (
                "Copysets of the rebuilt groups",
                "at most 3 times as many",
                format!("{before} before, {after} after"),
                after <= 3 * before,
            ),
            ("Groups examined for each rebuilt slot, after one pass", "at most 3", examined.to_string(), examined <= 3),
        ]
        .map(|(subject, target, measured, met)| Row::new(subject, target, measured, Method::Simulated, met))
    }
}

fn lose_disk(cluster: &mut Cluster, datanode: usize) -> Result<Rebuild> {
    let disk = cluster.datanodes[datanode].disks[0];
    cluster.failed.insert(disk);
    rebuild(cluster, &[disk])
}

fn lose_host(cluster: &mut Cluster, host: u64) -> Result<Rebuild> {
    cluster.set(SetHealingRequest {
        grace_ms: Some(4_000),
        host_grace_ms: Some(20_000),
        ..SetHealingRequest::default()
    })?;
    let disks: Vec<u64> =
        cluster.datanodes.extract_if(.., |node| node.host == host).flat_map(|node| node.disks).collect();
    (0..10).try_for_each(|_| cluster.pass())?;
    ensure!(cluster.lost.is_empty(), "the host was given up within its grace period");
    (0..3).try_for_each(|_| cluster.pass())?;
    rebuild(cluster, &disks)
}

/// The count of these groups on each set of disks. A group is named by its volume's index and its id.
fn sets_of(cluster: &Cluster, groups: &[(usize, GroupId)]) -> BTreeMap<BTreeSet<u64>, u64> {
    let mut sets: BTreeMap<BTreeSet<u64>, u64> = BTreeMap::new();
    for (index, group) in groups {
        *sets.entry(cluster.volumes[*index].disks_of(*group).into_iter().collect()).or_default() += 1;
    }
    sets
}

fn rebuild(cluster: &mut Cluster, lost: &[u64]) -> Result<Rebuild> {
    let (shape, mut groups) = (cluster.shape, Vec::new());
    for (index, volume) in cluster.volumes.iter_mut().enumerate() {
        let slots: Vec<_> =
            lost.iter().flat_map(|disk| volume.leader.table.chunks().groups().slots_of(DiskId(*disk))).collect();
        for (group, _) in slots {
            volume.populate(group, shape.chunks_per_group)?;
            groups.push((index, group));
        }
    }
    let examined_by_now: u64 = cluster.volumes.iter().map(|it| it.leader.examined_count() + it.groups_count).sum();
    let before = sets_of(cluster, &groups);
    let (disks, took_us) = cluster.heal()?;
    let after = sets_of(cluster, &groups);
    let shards_count = groups.len() as u64 * u64::from(shape.chunks_per_group);
    ensure!(after.keys().flatten().all(|disk| *disk != 0 && !lost.contains(disk)), "a slot was not rebuilt");
    let written_count: u64 = disks.drives.values().map(|drive| drive.writes_count).sum();
    ensure!(written_count == shards_count, "{written_count} of {shards_count} shards were written");
    // Two lower bounds: all peers share the reads evenly, and all disks share the reads and writes evenly.
    let peers: BTreeSet<u64> = before.keys().flatten().copied().filter(|disk| !lost.contains(disk)).collect();
    let (write_us, read_us) = (shards_count * SHARD_US, shards_count * SHARD_US * u64::from(DATA_SHARDS));
    let ideal_us = (read_us / peers.len() as u64).max((read_us + write_us) / cluster.disks_count());
    Ok(Rebuild {
        transfer: Transfer { shape, shards_count, took_us, ideal_us },
        reads_max: disks.drives.values().map(|drive| drive.reads_count).max().unwrap_or(0),
        writes_max: disks.drives.values().map(|drive| drive.writes_count).max().unwrap_or(0),
        sets_counts: [before.len(), after.len()],
        slots_count: groups.len() as u64,
        examined_count: cluster.volumes.iter().map(|it| it.leader.examined_count()).sum::<u64>() - examined_by_now,
    })
}

/// At best, all new disks write without a pause.
fn add_host(cluster: &mut Cluster) -> Result<Row> {
    let shape = cluster.shape;
    cluster.add_host(HOSTS_COUNT)?;
    cluster.set(SetHealingRequest { balance_off: Some(false), ..SetHealingRequest::default() })?;
    let (disks, took_us) = cluster.heal()?;
    let new = cluster.datanodes.iter().filter(|node| node.host == HOSTS_COUNT).flat_map(|node| &node.disks);
    let counts: Vec<u64> = new.map(|disk| disks.drives.get(disk).map_or(0, |drive| drive.writes_count)).collect();
    let expected = shape.slots_per_disk * u64::from(shape.chunks_per_group) * 9 / 10;
    ensure!(counts.iter().all(|count| *count >= expected), "the new disks got only {counts:?} shards");
    let shards_count: u64 = counts.iter().sum();
    let ideal_us = shards_count * SHARD_US / counts.len() as u64;
    Ok(Transfer { shape, shards_count, took_us, ideal_us }.row("Rebalancing onto a new host"))
}

/// Writes a new volume evenly over its open groups, as mounts do, until it has a GiB for each disk.
fn write_busily(cluster: &mut Cluster) -> Result<Row> {
    const CHUNKS_PER_GIB: u32 = 256;
    const GIB_PER_ROUND: u64 = 4;
    cluster.add_volumes(1)?;
    let disks_count = cluster.disks_count();
    let volume = cluster.volumes.last_mut().context("no volume")?;
    let first_count = volume.groups_count;
    let mut group = 0;
    for gib in 0..disks_count {
        group = group % volume.groups_count + 1;
        volume.append(GroupId(group), CHUNKS_PER_GIB)?;
        if gib.is_multiple_of(GIB_PER_ROUND) {
            volume.keep_up(&mut cluster.site)?;
        }
    }
    let mut open: BTreeMap<u64, u64> = BTreeMap::new();
    let open_count = volume.leader.table.capacity().open_count;
    ensure!(open_count == volume.groups_count, "a group was closed");
    (1..=open_count)
        .flat_map(|group| volume.disks_of(GroupId(group)))
        .for_each(|disk| *open.entry(disk).or_default() += 1);
    let most = open.values().copied().max().unwrap_or(0);
    Ok(Row::new(
        "Disks that one busy volume writes to, beside an empty one",
        "all; none in more than 9 open groups",
        format!("{} of {disks_count}; at most {most} of {open_count} groups ({first_count} while small)", open.len()),
        Method::Simulated,
        open.len() as u64 == disks_count && most <= 9,
    ))
}
