//! A tree on a mount, for `holdfast du`, `find` and `rm` (decision 27).

mod plain;

use std::io;
use std::path::Path;

use anyhow::{Result, ensure};
use holdfast_proto::search::Facts;
use holdfast_proto::volume::query::Subject;
use holdfast_proto::volume::question::Request;
use holdfast_proto::volume::{Query, Removal, RemovedName};
use holdfast_volume::trees::{Entry, Listing, Pending, Tree};

use super::{Channel, TICKET_XATTR, set_xattr};
use crate::mountinfo::{Device, mounted_volumes};
use plain::Plain;

/// Decides how a walk treats other mounts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// They are counted too.
    Count,
    /// Those of other file systems are left out.
    CountOneFileSystem,
    /// They stay, and are reported.
    Remove,
}

/// Opens a file or directory of a mount; a final symbolic link is not followed. It blocks.
/// Also returns the reason if a directory cannot be handled in batches.
pub fn open_tree(path: &Path, purpose: Purpose) -> Result<(Box<dyn Tree>, Option<String>)> {
    let plain = Plain::open(path, purpose)?;
    let top = plain.top();
    ensure!(
        mounted_volumes()?.iter().any(|it| it.device == Device::from(top.identity.0)),
        "not on a mounted Holdfast volume"
    );
    if !top.listed.is_directory {
        return Ok((Box::new(plain), None));
    }
    let reason = match connect(&plain, purpose) {
        Ok((channel, first_new_inode)) => return Ok((Box::new(Batched { plain, channel, first_new_inode }), None)),
        Err(error) => match error.raw_os_error() {
            Some(libc::EBUSY) => "it contains a mount point".to_owned(),
            Some(libc::ENOTEMPTY) => "it has snapshots of the directories above it".to_owned(),
            Some(libc::EPERM) => "the mount refuses batches, as it does in a container or sandbox".to_owned(),
            _ => error.to_string(),
        },
    };
    Ok((Box::new(plain), Some(reason)))
}

/// Also returns the table's next inode number.
fn connect(plain: &Plain, purpose: Purpose) -> io::Result<(Channel, u64)> {
    let channel = plain.channel()?;
    let subject = if purpose == Purpose::Remove { Subject::TreeNames(true) } else { Subject::TreeUsage(true) };
    let report = channel.ask(Request::Query(Query { subject: Some(subject), ..Query::default() }))?;
    if purpose == Purpose::Remove {
        set_xattr(&channel.directory, TICKET_XATTR, &channel.ticket)?;
    }
    Ok((channel, report.next_inode))
}

struct Batched {
    plain: Plain,
    channel: Channel,
    first_new_inode: u64,
}

impl Tree for Batched {
    fn top(&self) -> Entry {
        let mut top = self.plain.top();
        top.listed.inode = self.channel.inode.0;
        top
    }

    fn top_store_bytes(&self) -> Pending<'_, u64> {
        Box::pin(std::future::ready(Ok(0)))
    }

    fn top_facts(&self) -> Pending<'_, Facts> {
        self.plain.top_facts()
    }

    fn list(&self, query: Query) -> Pending<'_, Vec<Listing>> {
        let request = Request::Query(Query { first_new_inode: self.first_new_inode, ..query });
        // The mount of a snapshot shows inode numbers without their tag.
        let hidden_bits = self.channel.inode.0 ^ self.plain.top().identity.1;
        Box::pin(self.channel.blocking(move |it| {
            let mut listings = Listing::all_of(it.ask(request)?, it.device);
            listings.iter_mut().flat_map(|it| &mut it.entries).for_each(|it| it.identity.1 ^= hidden_bits);
            Ok(listings)
        }))
    }

    fn remove(&self, names: Vec<RemovedName>) -> Pending<'_, Vec<i32>> {
        let request = Request::RemoveNames(Removal { names, ..Removal::default() });
        Box::pin(self.channel.blocking(move |it| Ok(it.change(request)?.errnos)))
    }

    fn remove_top(&self) -> Pending<'_, ()> {
        self.plain.remove_top()
    }
}
