//! Grounds of the decisions about one table. A metanode takes a lock for every look, in the order attendance, table,
//! known; unit tests borrow.

use super::attendance::Attendance;
use super::known::Known;
use super::leases::{Lessor, SharedLessor};
use holdfast_common::{InodeId, Term, VolumeId};
use holdfast_proto::duties::DutyLog;
use holdfast_proto::meta::ChunkRecord;
use holdfast_table::Table;
use std::cell::RefCell;

/// A table as one replica sees it in one term that it leads or led.
pub(crate) trait View {
    fn volume(&self) -> VolumeId;

    /// The term in which this replica led when the view was taken.
    fn term(&self) -> Term;

    /// Monotonic milliseconds.
    fn now_ms(&self) -> u64;

    /// This node's clock as it may be stamped into an entry, nanoseconds since the epoch.
    fn stamp_ns(&self) -> i64;

    /// A look at the table. Of what is here only [`Self::known`] may be called meanwhile.
    fn table<T>(&self, look: impl FnOnce(&Table) -> T) -> T;

    /// A look at what the volume manager said. Nothing that is here may be called meanwhile.
    fn known<T>(&self, look: impl FnOnce(&Known) -> T) -> T;

    /// The attendance of this term. Sessions that nobody told it of are taken from the table.
    fn attendance<T>(&mut self, act: impl FnOnce(&mut Attendance) -> T) -> T;

    /// The attendance, brought up to date with the table's sessions.
    fn fresh_attendance<T>(&mut self, act: impl FnOnce(&mut Attendance) -> T) -> T;

    /// The leases, beside the table as it is.
    fn leases<T>(&mut self, act: impl FnOnce(&mut Lessor<'_>) -> T) -> T;

    /// The same, while other lookups run.
    fn shared_leases<T>(&self, act: impl FnOnce(&mut SharedLessor<'_>) -> T) -> T;

    /// Records outcomes of background work; `record` also gets [`Self::now_ms`]. Nothing that is here may be called meanwhile.
    fn duties(&self, record: impl FnOnce(&mut DutyLog, u64));

    /// Has the table refuse those of a commit's chunks that are confined to a zone which has to wait.
    fn judge_zones(&mut self, chunks: &mut [ChunkRecord]);

    /// The memory that this node's limit leaves to its tables, if it has one. It takes the table's lock.
    fn memory_room_bytes(&self) -> Option<u64> {
        None
    }

    /// Whether the credential with this id is revoked.
    fn is_revoked(&self, _credential: u64) -> bool {
        false
    }

    /// Bytes that the disks have left for data of this table, by the last heartbeat; while the volume manager was never
    /// heard, as many as its block groups could take.
    fn on_disks_bytes(&self, table: &Table) -> u64 {
        let volume = self.volume();
        let told = self.known(|known| known.assignment(volume).map(|assignment| assignment.available_bytes));
        told.unwrap_or_else(|| table.capacity().open_bytes)
    }

    /// The same for the storage class of an inode.
    fn available_for(&self, table: &Table, inode: InodeId) -> u64 {
        let of_class = table
            .own_storage()
            .and_then(|_| self.known(|known| known.available_in(self.volume(), table.write_target(inode).layout)));
        of_class.unwrap_or_else(|| self.on_disks_bytes(table))
    }
}

/// A view of parts that the caller owns.
pub(crate) struct Borrowed<'a> {
    pub(crate) volume: VolumeId,
    pub(crate) term: Term,
    pub(crate) now_ms: u64,
    pub(crate) stamp_ns: i64,
    pub(crate) table: &'a Table,
    pub(crate) known: &'a Known,
    pub(crate) duties: &'a RefCell<DutyLog>,
    pub(crate) attendance: &'a mut Attendance,
}

impl View for Borrowed<'_> {
    fn volume(&self) -> VolumeId {
        self.volume
    }

    fn term(&self) -> Term {
        self.term
    }

    fn now_ms(&self) -> u64 {
        self.now_ms
    }

    fn stamp_ns(&self) -> i64 {
        self.stamp_ns
    }

    fn table<T>(&self, look: impl FnOnce(&Table) -> T) -> T {
        look(self.table)
    }

    fn leases<T>(&mut self, act: impl FnOnce(&mut Lessor<'_>) -> T) -> T {
        act(&mut self.attendance.lessor(self.table, self.now_ms))
    }

    fn shared_leases<T>(&self, act: impl FnOnce(&mut SharedLessor<'_>) -> T) -> T {
        act(&mut self.attendance.shared_lessor(self.table, self.now_ms))
    }

    fn judge_zones(&mut self, chunks: &mut [ChunkRecord]) {
        for record in chunks {
            self.attendance.surviving_zone.judge(record, self.table, self.known, self.term, self.now_ms);
        }
    }

    fn duties(&self, record: impl FnOnce(&mut DutyLog, u64)) {
        record(&mut self.duties.borrow_mut(), self.now_ms);
    }

    fn known<T>(&self, look: impl FnOnce(&Known) -> T) -> T {
        look(self.known)
    }

    fn attendance<T>(&mut self, act: impl FnOnce(&mut Attendance) -> T) -> T {
        if !self.attendance.is_of(self.term) {
            self.attendance.follow(self.term, &self.table.sessions(), self.now_ms);
        }
        act(self.attendance)
    }

    fn fresh_attendance<T>(&mut self, act: impl FnOnce(&mut Attendance) -> T) -> T {
        self.attendance.follow(self.term, &self.table.sessions(), self.now_ms);
        act(self.attendance)
    }
}
