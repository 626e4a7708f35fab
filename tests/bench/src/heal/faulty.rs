//! Reads and writes of a client while one disk of eight misbehaves, by the library that the tests preload.

use std::path::Path;
use std::time::{Duration, Instant};

use holdfast_tests::faulty::{Fault, FaultyDisk};

use super::clients::{self, Felt};
use super::loss::Cluster;
use super::{BEFORE, WARM_UP};
use crate::interrupt;
use crate::systems::holdfast::Holdfast;
use crate::table::Table;

/// Data on each datanode.
const AMOUNT_MIB: u64 = 256;
/// Time that is measured from the first moment of a fault on.
const MEANWHILE: Duration = Duration::from_secs(30);
const FAULTS: [(Fault, &str); 4] = [
    (Fault::Reads, "Reads fail with EIO"),
    (Fault::Writes, "Writes fail with EIO"),
    (Fault::Slow, "Each call takes 300 ms longer"),
    (Fault::Full, "Disk is full"),
];

/// Adds a row for each fault.
pub(super) fn run(binary: &Path, directory: &Path, table: &mut Table) -> anyhow::Result<()> {
    let reads = ["Read p99 before", "Read p50 during", "Read p99 during"];
    table.row([&["Fault", "Calls affected"][..], &reads, &["Write before", "Write during"]].concat());
    for (fault, name) in FAULTS {
        let (met_count, before, meanwhile) = measure(binary, directory, fault)?;
        let reads = [before.read_p99_ms, meanwhile.read_p50_ms, meanwhile.read_p99_ms].map(|ms| format!("{ms:.1} ms"));
        let writes = [before, meanwhile].map(|felt| format!("{:.0} MB/s", felt.written_megabytes_per_s));
        table.row([name.to_owned(), met_count.to_string()].into_iter().chain(reads).chain(writes));
    }
    Ok(())
}

/// Calls that met the fault, and the client before it and meanwhile.
fn measure(binary: &Path, directory: &Path, fault: Fault) -> anyhow::Result<(u64, Felt, Felt)> {
    let disk_in = |work: &Path| FaultyDisk::new(&Holdfast::datanode_in(work, 0).join("disk"), work);
    let mut cluster = Cluster::start(binary, directory, |work| disk_in(work).environment().into())?;
    let disk = disk_in(cluster.holdfast.work());
    cluster.fill(AMOUNT_MIB)?;
    cluster.forget()?;
    let (turned, work) = clients::at_work(cluster.holdfast.mount(), &cluster.files, || {
        interrupt::pause(WARM_UP + BEFORE)?;
        let turned = Instant::now();
        disk.turn(fault);
        interrupt::pause(MEANWHILE).map(|()| turned)
    })?;
    let felt = (disk.met(), work.between(turned - BEFORE, turned)?, work.between(turned, Instant::now())?);
    cluster.stop()?;
    Ok(felt)
}
