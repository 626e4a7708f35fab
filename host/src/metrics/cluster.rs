//! The cluster's state as Prometheus reads it.

use std::collections::BTreeSet;
use std::sync::atomic::AtomicU64;

use anyhow::Result;
use holdfast_admin::Admin;
use holdfast_admin::classes::{ClassSummary, classes_of};
use holdfast_admin::cluster::{disks_of, is_led_by};
use holdfast_admin::health::{BrokenLink, DutyStatus, Grade, Problem, Status, broken_links};
use holdfast_admin::stores::usage_of;
use holdfast_admin::volume::{account_name, own_quota};
use holdfast_proto::control::{Node, Volume, VolumeState};
use holdfast_proto::security::Mode;
use holdfast_security::Keyring;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

type Labels = Vec<(&'static str, String)>;

/// Adds it, if one of these volume managers leads.
pub(crate) async fn measure(registry: &mut Registry, volmgrs: &[String], keyring: &Keyring) -> Result<()> {
    let admin = Admin::connect(&volmgrs.join(","), keyring).await?;
    if is_led_by(&admin.cluster().await?, volmgrs.iter().map(String::as_str)) {
        let status = Status::query(&admin).await?;
        add_summary(registry, &status);
        add_nodes(registry, &status.cluster.nodes);
        add_volumes(registry, &status);
        add_quotas(registry, &status.volumes);
        add_stores(registry, &status);
        add_jobs(registry, &status);
    }
    Ok(())
}

/// Families of gauges that have a sample for each of the same subjects.
struct Gauges<'a, T> {
    registry: &'a mut Registry,
    subjects: Vec<(Labels, T)>,
}

impl<'a, T> Gauges<'a, T> {
    fn of(registry: &'a mut Registry, all: impl IntoIterator<Item = T>, labels: impl Fn(&T) -> Labels) -> Self {
        // The encoder does not escape label values.
        let escaped = |text: String| text.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
        let labeled = |it: T| (labels(&it).into_iter().map(|(name, text)| (name, escaped(text))).collect(), it);
        Self { registry, subjects: all.into_iter().map(labeled).collect() }
    }

    /// The end of the name gives the unit.
    fn gauge(self, name: &str, help: &str, value: impl Fn(&T) -> u64) -> Self {
        let family = Family::<Labels, Gauge<u64, AtomicU64>>::default();
        for (labels, subject) in &self.subjects {
            family.get_or_create(labels).set(value(subject));
        }
        match name.rsplit_once('_') {
            Some((name, "bytes")) => self.registry.register_with_unit(name, help, Unit::Bytes, family),
            Some((name, "seconds")) => self.registry.register_with_unit(name, help, Unit::Seconds, family),
            _ => self.registry.register(name, help, family),
        }
        self
    }
}

fn add_summary(registry: &mut Registry, status: &Status) {
    let count = |counts: &dyn Fn(&Problem) -> bool| status.problems.iter().filter(|it| counts(it)).count() as u64;
    Gauges::of(registry, [Grade::Degraded, Grade::AtRisk, Grade::Unavailable], |it| vec![("grade", it.name().into())])
        .gauge("holdfast_problems", "Problems reported by 'holdfast status', by severity", |grade| {
            count(&|it| it.grade == *grade)
        });
    let kinds = BTreeSet::from_iter(status.problems.iter().map(|it| (it.kind, it.grade)));
    Gauges::of(registry, kinds, |(kind, grade)| vec![("kind", (*kind).into()), ("grade", grade.name().into())]).gauge(
        "holdfast_problems_by_kind",
        "Problems and notes of 'holdfast status', by kind",
        |key| count(&|it| (it.kind, it.grade) == *key),
    );
    let labels = |it: &BrokenLink| {
        let cause = if it.loses_only_large { "mtu" } else { "unreachable" };
        vec![("from", it.from.clone()), ("to", it.to.clone()), ("cause", cause.into())]
    };
    Gauges::of(registry, broken_links(&status.cluster).into_keys(), labels).gauge(
        "holdfast_path_broken",
        "1 for each host or client that cannot reach an online host",
        |_| 1,
    );
    let missing_count = count(&|it| it.kind == "master_key_missing");
    Gauges::of(registry, [status.cluster.security.clone().unwrap_or_default()], |_| Vec::new())
        .gauge("holdfast_secure", "1 if every connection needs a credential", |it| (it.mode() == Mode::Required).into())
        .gauge("holdfast_credentials_expiring", "Credentials that expire soon, up to 16", |it| it.expiring.len() as u64)
        .gauge("holdfast_master_keys_missing", "Master keys that volume managers lack", |_| missing_count);
}

fn add_nodes(registry: &mut Registry, nodes: &[Node]) {
    Gauges::of(registry, nodes, |node| labels_of(node))
        .gauge("holdfast_node_up", "1 if the node is online", |it| it.alive.into())
        .gauge("holdfast_node_maintenance_seconds", "Time left of the node's maintenance", |it| {
            it.maintenance_left_ms().div_ceil(1000)
        })
        .gauge("holdfast_node_cut_off_clients", "Clients that cannot reach the datanode", |it| {
            it.cut_off_clients_count.into()
        });
    Gauges::of(registry, disks_of(nodes), |(node, it)| [labels_of(node), vec![("disk", it.disk.to_string())]].concat())
        .gauge("holdfast_disk_up", "1 if the disk is in service", |(_, it)| it.healthy.into())
        .gauge("holdfast_disk_size_bytes", "Size of a disk's file system", |(_, it)| it.total_bytes)
        .gauge("holdfast_disk_available_bytes", "Free space on the disk", |(_, it)| it.available_bytes)
        .gauge("holdfast_disk_damaged_shards", "Damaged shards awaiting rebuild", |(_, it)| it.damaged_shards)
        .gauge("holdfast_disk_latency_microseconds", "Recent mean I/O latency", |(_, it)| it.latency_us.into());
    let (offsets, help) = (Family::<Labels, Gauge>::default(), "The node's clock minus the cluster's time");
    for (node, clock) in nodes.iter().filter_map(|node| Some((node, node.clock?))) {
        offsets.get_or_create(&labels_of(node)).set(clock.offset_ms / 1000);
    }
    registry.register_with_unit("holdfast_node_clock_offset", help, Unit::Seconds, offsets);
}

fn add_volumes(registry: &mut Registry, status: &Status) {
    // The name of a deleted one may be another's by now.
    let volumes = status.volumes.iter().filter(|it| it.state() != VolumeState::Deleting);
    let conversion = |volume: &Volume| volume.conversion.clone().unwrap_or_default();
    Gauges::of(registry, volumes.clone(), |it| vec![("volume", it.name.clone())])
        .gauge("holdfast_volume_used_bytes", "File data of a volume", |it| it.used_bytes)
        .gauge("holdfast_volume_trash_bytes", "File data that only the trash keeps", |it| it.trash_bytes)
        .gauge("holdfast_volume_available_bytes", "Free space for file data", |it| it.available_bytes)
        .gauge("holdfast_volume_inodes", "Files, directories and links of a volume", |it| it.inodes_count)
        .gauge("holdfast_volume_to_rebuild_bytes", "Data awaiting rebuild", |it| it.open_bytes)
        .gauge("holdfast_volume_stored_bytes", "Disk space of a volume's chunks, with parity", |it| {
            it.usage.iter().map(|usage| usage.stored_bytes).sum()
        })
        .gauge("holdfast_volume_to_convert_bytes", "Data awaiting another code, class or compression", |it| {
            conversion(it).pending_bytes
        })
        .gauge("holdfast_volume_exposed_bytes", "Data with reduced parity", |it| conversion(it).exposed_bytes)
        .gauge("holdfast_volume_leader", "ID of the leader metanode; 0 if there is none", |it| it.leader_node)
        .gauge("holdfast_volume_asleep", "1 if the volume is idle", |it| it.asleep.into())
        .gauge("holdfast_volume_bare_groups", "Block groups with no redundancy left", |it| it.bare_groups)
        .gauge("holdfast_volume_unreadable_groups", "Block groups whose data is unavailable", |it| {
            it.unreadable_groups
        });
    let classes = volumes.filter(|it| it.storage.is_some()).flat_map(|it| std::iter::repeat(it).zip(classes_of(it)));
    add_classes(registry, &Vec::from_iter(classes));
}

fn add_quotas(registry: &mut Registry, volumes: &[Volume]) {
    let mut quotas = Vec::new();
    for volume in volumes.iter().filter(|it| it.state() == VolumeState::Active) {
        let others = volume.fullest_quotas.iter().filter_map(|it| Some((account_name(it), it.quota?)));
        let all = others.chain([("volume".to_owned(), own_quota(volume))]);
        quotas.extend(all.filter_map(|(name, quota)| Some((volume, name, quota.percent()?))));
    }
    Gauges::of(registry, quotas, |(volume, name, _)| vec![("volume", volume.name.clone()), ("quota", name.clone())])
        .gauge("holdfast_quota_used_percent", "Use of a volume's own quota, and of its 16 fullest from 50%", |it| it.2);
}

/// The free space of a bucket is unknown.
fn add_classes(registry: &mut Registry, classes: &[(&Volume, ClassSummary)]) {
    let labels = |it: &&(&Volume, ClassSummary)| vec![("volume", it.0.name.clone()), ("class", it.1.name.clone())];
    Gauges::of(registry, classes, labels).gauge(
        "holdfast_class_stored_bytes",
        "Disk space of a storage class, with parity",
        |it| it.1.usage.stored_bytes,
    );
    Gauges::of(registry, classes.iter().filter(|it| it.1.store().is_none()), labels).gauge(
        "holdfast_class_available_bytes",
        "Free space for data of a class",
        |it| it.1.status.available_bytes,
    );
}

fn add_stores(registry: &mut Registry, status: &Status) {
    let stores = status.cluster.stores.iter();
    let stores = stores.map(|it| (it, it.store.as_ref().map_or((0, 0), |store| usage_of(&status.volumes, store.id))));
    Gauges::of(registry, stores, |(it, _)| vec![("store", it.name.clone())])
        .gauge("holdfast_store_datanodes", "Datanodes that reach an object store", |(it, _)| it.servers.len() as u64)
        .gauge("holdfast_store_objects", "Objects that volumes have in a store", |(_, (count, _))| *count)
        .gauge(
            "holdfast_store_unreadable_objects",
            "Objects that are known to be missing, damaged or archived",
            |(it, _)| holdfast_admin::stores::unreadable_count(it, &status.volumes),
        )
        .gauge("holdfast_store_failing", "1 if requests to a store keep failing", |(it, _)| {
            [&it.error, &it.read_error, &it.refusal].iter().any(|error| !error.is_empty()).into()
        })
        .gauge("holdfast_store_used_bytes", "Size of the objects in a store", |(_, (_, bytes))| *bytes);
}

fn add_jobs(registry: &mut Registry, status: &Status) {
    let (now_s, left_bytes) = (status.now_s(), status.tasks.iter().map(|task| task.bytes_left).sum());
    Gauges::of(registry, [&status.tasks], |_| vec![("kind", "drain".into())])
        .gauge("holdfast_tasks_running", "Running tasks", |it| it.len() as u64)
        .gauge("holdfast_tasks_left_bytes", "Data that running tasks have left to move", |_| left_bytes);
    let labels = |it: &&DutyStatus| {
        vec![("duty", it.report.duty.clone()), ("scope", it.scope()), ("volume", it.report.volume.clone())]
    };
    Gauges::of(registry, &status.duties, labels).gauge(
        "holdfast_duty_failing",
        "1 if a background duty keeps failing",
        |it| it.report.problem().is_some().into(),
    );
    let ages = status.duties.iter().filter_map(|it| Some((it, it.report.success_age_ms?)));
    Gauges::of(registry, ages, |(it, _)| labels(it)).gauge(
        "holdfast_duty_success_age_seconds",
        "Time since a duty last succeeded",
        |(_, age_ms)| age_ms / 1000,
    );
    Gauges::of(registry, status.replications(), |(volume, it)| {
        vec![("volume", (*volume).into()), ("peer", it.peer.clone()), ("direction", it.direction().into())]
    })
    .gauge("holdfast_replication_lag_seconds", "Age of a replica's data", |(_, it)| it.lag_s(now_s));
    Gauges::of(registry, status.backups(), |(volume, _)| vec![("volume", (*volume).into())])
        .gauge(
            "holdfast_backup_age_seconds",
            "Age of the latest restorable backup, or else of the schedule",
            |(_, it)| it.age_s(now_s),
        )
        .gauge("holdfast_backup_overdue", "1 if a whole period has passed without a backup", |(_, it)| {
            it.is_overdue(now_s).into()
        })
        .gauge("holdfast_backup_broken", "1 if the latest backup cannot be restored", |(_, it)| it.is_broken().into());
    Gauges::of(registry, status.deduplications(), |(volume, _)| vec![("volume", (*volume).into())])
        .gauge("holdfast_dedupe_running", "1 during a run", |(_, it)| it.running().is_some().into())
        .gauge("holdfast_dedupe_overdue", "1 if a scheduled run is overdue", |(_, it)| it.is_overdue(now_s).into())
        .gauge("holdfast_dedupe_duplicate_bytes", "Duplicates that the latest run found", |(_, it)| {
            it.run.iter().flat_map(|run| &run.progress).map(|progress| progress.duplicate_bytes).sum()
        });
}

fn labels_of(node: &Node) -> Labels {
    let texts =
        [("node", node.node.to_string()), ("role", node.role().title().to_owned()), ("host", node.host.clone())];
    texts.to_vec()
}
