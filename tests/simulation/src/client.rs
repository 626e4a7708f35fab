//! A client's process: the real `FileSystem`, shell and core, with its tasks, its clock and its network in the simulation's hands.

mod executor;
mod keeper;
mod link;

use std::sync::Arc;
use std::time::Duration;

use holdfast_client::handover::Ledger;
use holdfast_client::network::Network;
use holdfast_client::runtime::Runtime;
use holdfast_client::{FileSystem, MountBuilder, MountConfig};
use holdfast_common::{NodeId, Random, SessionId};
use holdfast_proto::control::VolumeState;
use holdfast_proto::storage::Secret;
use parking_lot::Mutex;

use crate::clock::Times;
use crate::door::Door;
use crate::machines::{CLIENTS, key_of};
use crate::mount::{Mount, Process, Progress, Worker};
use crate::packet::{Packet, address_of};
use crate::programs::{
    Ask, Desk, Lines, admit_third_metanode, audit, change_store, clear, clear_history, clear_volumes, exchange_files,
    fill_and_empty_metanodes, name_burnt_chunks, outlive_workers, purge_idle_files, read_snapshots, read_store,
    remove_in_batches, remove_together, replace_names, rewrite_one_file, share, stock_store, switch_modes, take_over,
    use_bulk_file, use_disks, watch_names, work_at_limits, work_on_classes, work_on_drains, work_on_duplicates,
    work_on_files, work_on_maintenances, work_on_names, work_on_quotas, work_on_snapshots, work_on_tables,
    work_on_trash, work_on_trees, work_on_volmgrs, work_on_volumes, write_until_lost,
};
use crate::role::{Moment, Role, Timer, Wish};
use crate::sabotage::Sabotage;
use crate::scenario::{Feature, Scenario};
use crate::truth::volumes::Demands;
use crate::truth::{Stage, Truth};
use executor::Executor;
use keeper::Keeper;
use link::{Link, Outgoing};

/// Memory of a mount: little, so that budgets are met.
const MEMORY_BYTES: usize = 2 << 20;
/// The same where memory must not limit what is in flight, or keep data from staying buffered after a close.
const AMPLE_MEMORY_BYTES: usize = 512 << 20;
/// The shortest segments take entries of 2 KiB.
const INLINE_BYTES_MAX: usize = 1200;
/// Pause before a mount that failed is tried again, and between looks at what is to be done.
const LOOK_PAUSE: Duration = Duration::from_millis(200);
/// Requests that nobody waits for any more are answered within this when all is well.
const CLEAR_PAUSE: Duration = Duration::from_secs(5);
/// Longest wait for the answer to a request that no client makes.
const STRANGE_TIMEOUT: Duration = Duration::from_secs(2);
/// Tasks polled in one go: more means that tasks wake each other for ever.
const POLLS_MAX: usize = 100_000;
/// Records of a ledger: few, so that leaked ones make it overflow.
const LEDGER_SLOTS: usize = 256;

pub(crate) struct ClientRole {
    executor: Executor,
    link: Link,
    mounted: Mounted,
}

/// The file system of a process, once it is mounted: here a process looks at its own core.
type Mounted = Arc<Mutex<Option<Mount>>>;

impl ClientRole {
    /// Starts the process: it mounts the volume and lets its programs work.
    pub(crate) fn start(
        client: usize,
        sabotage: Sabotage,
        (door, volume): (Door, &str),
        truth: &Arc<Mutex<Truth>>,
        seed: u64,
        times: Times,
    ) -> Self {
        let link = Link::new(door, volume);
        let mounted = Mounted::default();
        let mut process = Self { executor: Executor::default(), link: link.clone(), mounted: Arc::clone(&mounted) };
        process.set_time(times);
        let truth = Arc::clone(truth);
        process.executor.spawn(Box::pin(async move {
            live(client, sabotage, (&link, &mounted), truth, seed).await;
            // A file system that nobody has any more ends its tasks.
            *mounted.lock() = None;
        }));
        process
    }

    fn set_time(&self, times: Times) {
        let mut state = self.link.state();
        state.now = times.monotonic;
        state.wall_ns = times.wall_ns;
    }

    fn wishes(&self) -> Vec<Wish> {
        let mut state = self.link.state();
        let mut wishes = Vec::new();
        for Outgoing { number, to, request, timeout } in std::mem::take(&mut state.outgoing) {
            wishes.push(Wish::Call { ticket: number, to, request: Box::new(request), timeout });
        }
        wishes.extend(state.cancelled.drain(..).map(|ticket| Wish::Cancel { ticket }));
        let sleeps = std::mem::take(&mut state.sleeps);
        wishes.extend(sleeps.into_iter().map(|(number, after)| Wish::Arm { timer: Timer::Sleep(number), after }));
        wishes
    }
}

impl Role for ClientRole {
    fn packet(&mut self, times: Times, _: NodeId, packet: Packet) {
        self.set_time(times);
        if let Packet::Answer(number, answer) = packet {
            self.link.answered(number, *answer);
        }
    }

    fn timer(&mut self, times: Times, timer: Timer) {
        self.set_time(times);
        if let Timer::Sleep(number) = timer {
            self.link.slept(number);
        }
    }

    /// Carries all tasks on until each waits for something.
    fn drive(&mut self, moment: Moment<'_>) -> Vec<Wish> {
        self.set_time(moment.times);
        self.link.state().receiving = moment.receiving;
        for _ in 0..POLLS_MAX {
            let spawned = std::mem::take(&mut self.link.state().spawned);
            spawned.into_iter().for_each(|work| self.executor.spawn(work));
            if !self.executor.poll_one() && self.link.state().spawned.is_empty() {
                return self.wishes();
            }
        }
        panic!("{} tasks of a client never come to rest", self.executor.tasks_count());
    }

    fn served_in(&mut self, ticket: u64, duration: Duration) {
        self.link.served_in(ticket, duration);
    }

    fn progress(&self) -> Progress {
        self.mounted.lock().as_ref().map(Mount::progress).unwrap_or_default()
    }

    fn lease(&self) -> Option<(SessionId, Duration)> {
        self.mounted.lock().as_ref()?.session_lease()
    }
}

impl Drop for ClientRole {
    fn drop(&mut self) {
        *self.mounted.lock() = None;
        // Tasks that end put what goes on without them among the spawned, which hold the link.
        self.executor = Executor::default();
        loop {
            let spawned = std::mem::take(&mut self.link.state().spawned);
            if spawned.is_empty() {
                return;
            }
        }
    }
}

/// The whole life of a process: it mounts, its programs work, and it leaves when all is over.
async fn live(
    client: usize,
    sabotage: Sabotage,
    (link, mounted): (&Link, &Mounted),
    truth: Arc<Mutex<Truth>>,
    seed: u64,
) {
    let demands = truth.lock().demands;
    let key = truth.lock().shards.volume_key.clone();
    let builder = configure(client, (sabotage, demands.features), key, seed);
    let ledger = demands.features.replaces_workers().then(|| Ledger::in_memory(LEDGER_SLOTS));
    let fs = Mount::new(mount(&builder, link, seed).await, ledger);
    *mounted.lock() = Some(fs.clone());
    // The former mount is fenced: nothing of it can come any more.
    truth.lock().client_mounted(client);
    let losses = truth.lock().losses_of(&key_of(client));
    let runtime: Arc<dyn Runtime> = Arc::new(link.clone());
    let desk = |program: &str, number: u64| Desk {
        fs: fs.clone(),
        runtime: Arc::clone(&runtime),
        truth: Arc::clone(&truth),
        random: Random::stream(seed, program, &[number]),
        client,
        key: key_of(client),
        losses,
    };
    begin_all(link, demands, desk);
    if demands.features.replaces_workers() {
        begin(desk("keeper", 0), |desk| Keeper { desk, link: link.clone(), builder }.run());
    }
    if demands.features.manages() {
        begin_administrators(demands.features, desk);
    }
    // One operator of each kind.
    if client == 1 && demands.features.has(Feature::Classes) {
        begin(desk("classes", 0), |desk| work_on_classes(desk, operator(link)));
    }
    if client == 0 && demands.volumes {
        begin(desk("volumes", 0), |desk| work_on_volumes(desk, operator(link), lines(link)));
    }
    if client == 1 && demands.drains {
        begin(desk("drains", 0), |desk| work_on_drains(desk, operator(link)));
    }
    if client == 0 && demands.features.has(Feature::Maintenance) {
        begin(desk("maintenances", 0), |desk| work_on_maintenances(desk, operator(link)));
    }
    if client == 0 && demands.moves {
        begin(desk("tables", 0), |desk| work_on_tables(desk, operator(link)));
    }
    // Both, for one of them may go for good.
    if demands.grows {
        begin(desk("admission", 0), |desk| admit_third_metanode(desk, operator(link)));
    }
    if client == 1 && demands.volmgrs {
        begin(desk("volmgrs", 0), |desk| work_on_volmgrs(desk, operator(link)));
    }
    follow_stages(link, &desk("stages", 0)).await;
}

/// Begins the programs of the run's workload, each with a random stream of its own.
fn begin_all(link: &Link, demands: Demands, desk: impl Fn(&str, u64) -> Desk) {
    if demands.features.has(Feature::Removals) {
        return begin(desk("removals", 0), remove_together);
    }
    if demands.features.defers() {
        return begin(desk("trees", 0), work_on_trees);
    }
    if demands.features.has(Feature::Names) {
        (0..2).for_each(|number| begin(desk("names", number), work_on_names));
        begin(desk("watcher", 0), watch_names);
        if demands.features.has(Feature::Trash) {
            begin(desk("purges", 0), purge_idle_files);
        }
        if demands.features.has(Feature::Transactions) {
            begin(desk("transactions", 0), replace_names);
            begin(desk("batches", 0), remove_in_batches);
        }
    }
    if demands.features.has(Feature::Files) {
        (0..2).for_each(|number| begin(desk("files", number), work_on_files));
        begin(desk("writer", 0), write_until_lost);
        begin(desk("takeover", 0), take_over);
        begin(desk("burnt chunks", 0), |desk| name_burnt_chunks(desk, lines(link)));
    }
    if demands.features.has(Feature::Sharing) {
        begin(desk("sharing", 0), share);
    }
    if demands.features.has(Feature::Edges) {
        begin(desk("edges", 0), work_at_limits);
    }
    if demands.features.replaces_workers() {
        begin(desk("survival", 0), outlive_workers);
    }
    if demands.features.has(Feature::HostFailures) {
        begin(desk("exchange", 0), exchange_files);
    }
    if demands.features.has(Feature::BadStore) {
        if desk("stock", 0).client == 1 {
            begin(desk("stock", 0), |desk| stock_store(desk, operator(link)));
        }
        begin(desk("uploads", 0), change_store);
        (0..4).for_each(|number| begin(desk("cold reads", number), read_store));
        (0..2).for_each(|number| begin(desk("disks", number), |desk| use_disks(desk, number)));
    }
    (0..demands.bulk.0).for_each(|file| begin(desk("bulk", file), |desk| use_bulk_file(desk, file)));
}

fn begin_administrators(features: Scenario, desk: impl Fn(&str, u64) -> Desk) {
    if features.has(Feature::Snapshots) {
        begin(desk("snapshots", 0), work_on_snapshots);
        begin(desk("snapshots", 1), read_snapshots);
    }
    if features.has(Feature::Accounts) {
        begin(desk("quotas", 0), work_on_quotas);
    }
    if features.has(Feature::Modes) {
        begin(desk("modes", 0), switch_modes);
    }
    if features.has(Feature::Dedupe) {
        begin(desk("dedupe", 0), work_on_duplicates);
    }
    if features.has(Feature::Trash) {
        begin(desk("trash", 0), work_on_trash);
    }
}

/// Does what is asked of a client at each stage of the run, until it has left.
async fn follow_stages(link: &Link, desk: &Desk) {
    loop {
        let stage = desk.truth().stage;
        match stage {
            Stage::Churn if desk.client == 0 => rewrite_one_file(desk.clone()).await,
            Stage::Work | Stage::Stop | Stage::Churn => {}
            Stage::Audit if desk.client == 0 => {
                audit(desk).await;
                let others_left = || desk.truth().left + 1 == CLIENTS;
                while !others_left() {
                    desk.runtime.sleep(LOOK_PAUSE).await;
                }
                desk.truth().stage = Stage::Clear;
            }
            Stage::Clear if desk.client == 0 => {
                clear_volumes(desk, &operator(link)).await;
                if desk.truth().demands.features.manages() {
                    clear_history(desk).await;
                }
                clear(desk).await;
                // What a program had let go of may have happened meanwhile.
                desk.runtime.sleep(CLEAR_PAUSE).await;
                clear(desk).await;
                if desk.truth().demands.features.has(Feature::FilledMetanodes) {
                    fill_and_empty_metanodes(desk.clone()).await;
                }
                return leave(desk).await;
            }
            Stage::Audit => return leave(desk).await,
            Stage::Clear => {}
        }
        desk.runtime.sleep(LOOK_PAUSE).await;
    }
}

fn operator(link: &Link) -> Ask {
    let link = link.clone();
    Box::new(move |request| link.operate(request))
}

fn lines(link: &Link) -> Lines {
    let (table, manager) = (link.clone(), link.clone());
    let mutate = move |node, request| table.mutate(address_of(node), request, STRANGE_TIMEOUT);
    Lines { mutate: Box::new(mutate), volume: Box::new(move || manager.volume()) }
}

async fn leave(desk: &Desk) {
    desk.fs.shutdown().await.unwrap_or_else(|error| panic!("a mount does not end well: {error}"));
    let held = desk.fs.current().held_bytes();
    assert_eq!(held, 0, "client {} holds {held} bytes at its end", desk.client);
    desk.truth().left += 1;
}

/// Begins a program beside the others.
fn begin<P: Future<Output = ()> + Send + 'static>(desk: Desk, program: impl FnOnce(Desk) -> P) {
    let life = desk.truth().program_begins(desk.client);
    let (client, truth, runtime) = (desk.client, Arc::clone(&desk.truth), Arc::clone(&desk.runtime));
    let program = program(desk);
    runtime.spawn(Box::pin(async move {
        program.await;
        truth.lock().program_ended(client, life);
    }));
}

fn configure(
    client: usize,
    (sabotage, features): (Sabotage, Scenario),
    key: Option<Secret>,
    seed: u64,
) -> MountBuilder {
    let config = MountConfig {
        volmgr: String::new(),
        volume: String::new(),
        client_key: key_of(client),
        description: String::new(),
        read_only: false,
        memory_bytes: if features.has(Feature::Bulk) || (features.defers() && !seed.is_multiple_of(3)) {
            AMPLE_MEMORY_BYTES
        } else {
            MEMORY_BYTES
        },
        // Some mounts leave all to the datanodes.
        inline_bytes_max: if seed.is_multiple_of(4) { 0 } else { INLINE_BYTES_MAX },
    };
    let builder = FileSystem::builder(config).sabotage(sabotage.client()).async_directories(features.defers());
    let builder = if seed % 4 == 1 { builder } else { builder.inline_writes(true) };
    let flush_jobs = seed.is_multiple_of(3).then_some(8);
    let builder = builder.streams(holdfast_client::StreamSettings { flush_jobs, ..Default::default() });
    let builder = builder.flush_from_bytes(flush_jobs.filter(|_| !features.has(Feature::Bulk)).and(Some(8000)));
    key.into_iter().fold(builder, MountBuilder::volume_key)
}

async fn mount(builder: &MountBuilder, link: &Link, seed: u64) -> Worker {
    loop {
        if let Ok(volume) = link.volume().await
            && volume.state() == VolumeState::Active
        {
            let process = Process::on(Arc::new(link.clone()));
            let (runtime, network) = (Arc::new(process.clone()), Arc::new(link.clone()));
            if let Ok(fs) = builder.clone().mount_in(runtime, &volume, network, seed).await {
                return Worker { fs, process };
            }
        }
        link.sleep(LOOK_PAUSE).await;
    }
}
