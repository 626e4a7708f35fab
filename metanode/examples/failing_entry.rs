//! Appends an entry that no table can apply to the log of a volume. The end-to-end tests of failed entries use it.
//!
//! Usage: `failing_entry VOLUME DIRECTORY...`, with the directories of all of the volume's metanodes, which must be stopped.

use std::error::Error;
use std::path::{Path, PathBuf};

use holdfast_consensus::{ExpectedLog, StoredGroup, append_to_stopped, read_groups};
use holdfast_metanode::TableMachine;
use holdfast_proto::Wire;
use holdfast_proto::record::TableCommand;

fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let volume = arguments.next().ok_or("no volume is given")?;
    let logs: Vec<PathBuf> = arguments.map(|directory| Path::new(&directory).join("consensus")).collect();
    let is_wanted = |group: &&StoredGroup| {
        let rebuilt = group.replay(group.last_index(), TableMachine::default);
        rebuilt.is_ok_and(|it| it.state.table().configuration().is_some_and(|it| it.name == volume))
    };
    let groups = read_groups(logs.first().ok_or("no directory is given")?, ExpectedLog::Any)?;
    let group = groups.iter().find(is_wanted).ok_or("the log has no such volume")?;
    let command = TableCommand { version: u32::MAX, ..TableCommand::default() };
    Ok(append_to_stopped(&logs, group.id(), command.encode_to_vec().into())?)
}
