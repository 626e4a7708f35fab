//! The table as the only replica of a Raft group on a real disk: how long changes wait during a snapshot, and how long a restart takes.

use crate::Result;
use holdfast_common::{NodeId, RaftGroupId, Random};
use holdfast_consensus::{Founding, GroupMessage, Node, NodeConfig, Outbox, Role, StateMachine};
use holdfast_metanode::TableMachine;
use holdfast_proto::Wire;
use holdfast_proto::meta::{Code, MutateResponse};
use holdfast_table::Generator;
use parking_lot::Mutex;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

const NODE: NodeId = NodeId(1);
const GROUP: RaftGroupId = RaftGroupId(1);
/// About 10,000 changes, after which the first snapshot is taken.
const SNAPSHOT_LOG_BYTES: u64 = 1 << 20;
/// Changes go on for this long after the snapshot is written, while it is synced and the log is trimmed.
const AFTERMATH: Duration = Duration::from_secs(5);

struct NoPeers;

impl Outbox for NoPeers {
    fn send(&self, _: NodeId, _: Vec<GroupMessage>) {}
    fn send_snapshot(&self, _: NodeId, _: GroupMessage, _: PathBuf) {}
}

pub(crate) fn measure(mut workload: Generator, directory: &Path) -> Result<()> {
    let directory = tempfile::tempdir_in(directory)?;
    let config = NodeConfig { snapshot_log_bytes: SNAPSHOT_LOG_BYTES, ..NodeConfig::new(NODE) };
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    let machine = Mutex::new(TableMachine::from(std::mem::take(&mut workload.table)));
    let node = Node::open(config, directory.path(), Arc::new(NoPeers), move |_| std::mem::take(&mut *machine.lock()))?;
    node.create_group(GROUP, Founding { founders: vec![NODE], earlier_count: 0 })?;
    runtime.block_on(settled_digest(&node))?;
    runtime.block_on(change_through_snapshot(&node, &mut workload))?;
    let digest = runtime.block_on(settled_digest(&node))?;
    drop(node);
    let started = Instant::now();
    let node = Node::open(config, directory.path(), Arc::new(NoPeers), |_| TableMachine::default())?;
    assert_eq!(runtime.block_on(settled_digest(&node))?, digest);
    println!("restart: {:.1?}", started.elapsed());
    Ok(())
}

/// Waits until the replica leads, and has applied its log.
async fn settled_digest(node: &Node<TableMachine>) -> Result<u64> {
    let group = node.group(GROUP).ok_or("the group is missing")?;
    group.watch().wait_for(|status| matches!(status.role, Role::Leader | Role::Stopped)).await?;
    group.propose(bytes::Bytes::new()).await?;
    Ok(group.state().read().digest())
}

/// Changes random files, one at a time and each durably.
async fn change_through_snapshot(node: &Node<TableMachine>, workload: &mut Generator) -> Result<()> {
    let (group, mut random) = (node.group(GROUP).ok_or("the group is missing")?, Random::new(3));
    let (mut before, mut during, mut written) = (Vec::new(), Vec::new(), None::<Instant>);
    while written.is_none_or(|written| written.elapsed() < AFTERMATH) {
        let command = workload.command(workload.file(random.below(workload.files_count)).touch());
        let started = Instant::now();
        assert_eq!(MutateResponse::decode(&group.propose(command.encode_to_vec().into()).await?)?.code(), Code::Ok);
        let (latency, snapshot) = (started.elapsed(), snapshot_in(&node.snapshot_directory()));
        if snapshot.is_some() { &mut during } else { &mut before }.push(latency);
        if snapshot.is_some_and(|path| has_header(&path)) {
            written.get_or_insert_with(Instant::now);
        }
    }
    for (name, mut latencies) in [("before", before), ("during", during)] {
        latencies.sort_unstable();
        let [median, p999, longest] = [500, 999, 1000].map(|rank| latencies[(latencies.len() - 1) * rank / 1000]);
        println!(
            "{} changes {name} the snapshot: median {median:.1?}, 99.9% {p999:.1?}, longest {longest:.1?}",
            latencies.len()
        );
    }
    Ok(())
}

fn snapshot_in(directory: &Path) -> Option<PathBuf> {
    let mut paths = directory.read_dir().ok()?.flatten().map(|entry| entry.path());
    paths.find(|path| path.extension().is_some_and(|extension| extension == "snap"))
}

/// The header is written last.
fn has_header(snapshot: &Path) -> bool {
    let mut magic = [0; 4];
    std::fs::File::open(snapshot).and_then(|file| file.read_exact_at(&mut magic, 0)).is_ok() && magic != [0; 4]
}
