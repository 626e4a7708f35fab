//! The administrative requests that go to a metanode, as the audit log describes them.

use crate::hosted::Context;
use crate::platform::real::RealPlatform;
use holdfast_common::VolumeId;
use holdfast_proto::MetaRequest;
use holdfast_proto::dedupe::change::Step;
use holdfast_proto::meta::change_hold::Change;
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::volume::{Account, Policy, UserRates, manage};
use holdfast_table::Table;

/// `None` for a request that is not recorded. The volume managers record the beginning of an import.
pub(super) fn action_of(context: &Context<RealPlatform>, request: &MetaRequest) -> Option<String> {
    let describe = |volume: u64, verb: &dyn Fn(&Table) -> Option<String>| {
        context
            .hosted(VolumeId(volume))?
            .table(|table| Some(format!("{} of volume '{}'", verb(table)?, table.configuration()?.name)))
    };
    match request {
        MetaRequest::Export(export)
            if export.transfer == 0 && super::export::job_of(&context.platform, export).is_none() =>
        {
            describe(export.volume, &|_| Some("request an export".to_owned()))
        }
        MetaRequest::Mutate(request) => match request.mutation.as_ref()?.op.as_ref()? {
            // A mount names the session that it may replace; an eviction does not.
            Op::OpenSession(open) if open.fences_below.is_none() => {
                describe(request.volume, &|table| Some(format!("evict client {}", table.session_of(&open.client_key)?)))
            }
            Op::ChangeHold(hold) if matches!(hold.change, Some(Change::Release(_))) => {
                describe(request.volume, &|_| Some(format!("release hold {:016x}", hold.hold)))
            }
            Op::Manage(op) => describe(request.volume, &|table| managed(op.change.as_ref()?, table)),
            _ => None,
        },
        _ => None,
    }
}

/// The rounds of replication and of backups are left out: they would fill the log.
fn managed(change: &manage::Change, table: &Table) -> Option<String> {
    use manage::Change::*;
    let account = |it: Account| format!("{:?} {}", it.kind(), it.id).to_lowercase();
    let snapshot = |verb, it: &holdfast_proto::volume::Snapshot| {
        (!it.is_for_replication() && it.origin() != holdfast_proto::Origin::Backup)
            .then(|| format!("{verb} snapshot {:?}", it.name))
    };
    match change {
        SetPolicy(new) => {
            let (rates, backups) = (changed_rates(table.policy(), new), changed_backups(table.policy(), new));
            let [old, new] = [table.policy(), new].map(|it| {
                let names = Vec::from_iter(it.replications.iter().map(|it| &it.name));
                let settings = holdfast_proto::settings::ALL.iter();
                let settings =
                    Vec::from_iter(settings.map(|setting| format!("{} {}", setting.label, setting.exact_text(it))));
                format!("set mode {}, {} and replications {names:?}", it.mode().as_str_name(), settings.join(", "))
            });
            let changes = Vec::from_iter((old != new).then_some(new).into_iter().chain(rates).chain(backups));
            (!changes.is_empty()).then(|| changes.join("; "))
        }
        SetQuota(it) => {
            Some(format!("limit to {} bytes and {} inodes {}", it.limit_bytes, it.limit_inodes, account(it.account?)))
        }
        StoreSettings(_) | HoldMounted(_) => None,
        WriteOff(it) => Some(format!("accept the loss of {} chunks", it.chunks.len())),
        RemoveQuota(it) => Some(format!("remove the quota of {}", account(*it))),
        TakeSnapshot(it) => snapshot("create", it),
        DeleteSnapshot(id) | RetireSnapshot(id) => {
            snapshot("delete", table.snapshots().starting_at(*id).next().filter(|it| it.id == *id)?)
        }
        HoldSnapshot(it) | ReleaseSnapshot(it) => {
            let verb = if matches!(change, HoldSnapshot(_)) { "take" } else { "release" };
            let held = table.snapshots().starting_at(it.snapshot).next().filter(|held| held.id == it.snapshot)?;
            (it.is_lasting || it.session != 0).then(|| format!("{verb} hold {:?} on snapshot {:?}", it.name, held.name))
        }
        SetSchedule(it) => Some(format!("keep {} snapshots in schedule {:?}", it.keep_count, it.name)),
        SetPurgeRule(it) if it.unused_s == 0 => Some(format!("remove the purge rule of directory {}", it.directory)),
        SetPurgeRule(it) => {
            Some(format!("purge files after {} s without use in directory {}", it.unused_s, it.directory))
        }
        Purge(it) => Some(format!("purge {} entries from the trash", it.ids.len())),
        ChargePurged(_) | RemoveNames(_) | CopyNames(_) => None,
        Dedupe(it) => match it.step.as_ref()? {
            Step::Schedule(it) if it.interval_s == 0 => Some("remove the deduplication schedule".to_owned()),
            Step::Schedule(it) => Some(format!("schedule every {} s the deduplication", it.interval_s)),
            Step::Begin(false) => Some("start the deduplication".to_owned()),
            Step::Begin(true) | Step::Report(_) | Step::Remap(_) => None,
        },
        RaiseBarrier(_) | PassBarrier(_) | Restore(_) | CountQuota(_) | MergeHistory(_) | Tick(_) | NoteUses(_) => None,
    }
}

fn changed_backups(old: &Policy, new: &Policy) -> Option<String> {
    let (old, new) =
        (old.backups.as_ref().and_then(|it| it.schedule.as_ref()), new.backups.as_ref()?.schedule.as_ref());
    (old != new).then(|| match new {
        Some(it) => format!(
            "keep {} backups, made every {} s, in store {:?} for key {:?}",
            it.keep_count, it.period_s, it.store, it.recipient
        ),
        None => "end the scheduled backups".to_owned(),
    })
}

fn changed_rates(old: &Policy, new: &Policy) -> Vec<String> {
    let Some(given) = &new.rates else { return Vec::new() };
    let clients = old.rates.iter().chain([given]).flat_map(|it| &it.clients);
    let names = std::collections::BTreeSet::from_iter(clients.map(|it| it.description.as_str()));
    let of_clients = names
        .into_iter()
        .map(|name| (format!("client {name:?}"), [old, new].map(|it| it.client_rates(name).unwrap_or_default())));
    let uids = std::collections::BTreeSet::from_iter(old.user_rates().iter().chain(&given.users).map(|it| it.uid));
    let of_users =
        uids.into_iter().map(|uid| (format!("user {uid}"), [old, new].map(|it| UserRates::find(it.user_rates(), uid))));
    let all = of_clients.chain(of_users).chain([("all clients".to_owned(), [old, new].map(Policy::total_rates))]);
    all.filter(|(_, [old, new])| old != new)
        .map(|(subject, [_, new])| {
            let [read, written, operations] =
                new.each().map(|rate| if rate == 0 { "off".to_owned() } else { rate.to_string() });
            format!("set rate limits (read {read}, write {written}, ops {operations}) for {subject}")
        })
        .collect()
}
