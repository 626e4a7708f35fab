//! The steps of a transaction as ordinary operations, so that leases, caches and access checks need no rules of their own.

use crate::meta::mutation::Op;
use crate::meta::step::Change;
use crate::meta::{CreateNode, Link, Rename, SetXattr, Step, Transact};

/// In a step, the inode that the transaction has created last.
pub const CREATED_INODE: u64 = u64::MAX;
/// The extended attribute that holds an inode's record. Mounts refuse its namespace, and tables do not list it.
pub const RECORD_XATTR: &[u8] = b"system.object";

impl Step {
    /// Its operation, with `created` in place of [`CREATED_INODE`].
    #[must_use]
    pub fn op(&self, created: u64) -> Option<Op> {
        let real = |inode| if inode == CREATED_INODE { created } else { inode };
        Some(match self.change.clone()? {
            Change::Create(op) => {
                Op::Create(CreateNode { parent: real(op.parent), exclusive: true, unnamed: false, ..op })
            }
            Change::Link(op) => Op::Link(Link { parent: real(op.parent), ..op }),
            Change::Unlink(op) => Op::Unlink(op),
            Change::Rename(op) => Op::Rename(Rename { new_parent: real(op.new_parent), ..op }),
            Change::Protect(op) => Op::Protect(op),
            Change::Record(op) => Op::SetXattr(SetXattr {
                inode: real(op.inode),
                name: RECORD_XATTR.into(),
                value: op.record,
                ..SetXattr::default()
            }),
        })
    }
}

impl Transact {
    /// Its operations, with 0 for inodes that do not exist yet.
    pub fn ops(&self) -> impl Iterator<Item = Op> {
        self.steps.iter().filter_map(|step| step.op(0))
    }

    /// The inodes that its guards read.
    pub fn guarded(&self) -> impl Iterator<Item = u64> {
        self.names.iter().map(|guard| guard.parent).chain(self.states.iter().map(|guard| guard.inode))
    }
}
