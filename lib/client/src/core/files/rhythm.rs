//! Tells logs and databases from other files, by how they are synced (decision 18). Pure.

/// Syncs in a row of one write each, after which the next is expected too. A wrong guess costs one more commit.
const LONE_SYNCS_MIN: u8 = 3;

/// Order of a file's writes and syncs. A database syncs each write to its log, so the commit need not wait to be asked for.
#[derive(Debug, Default)]
pub(crate) struct Rhythm {
    /// Since the last sync.
    writes_count: u8,
    /// Syncs in a row that followed a single write.
    lone_syncs_count: u8,
    /// Syncs that had to wait for data, or still do.
    waits_count: u8,
    /// A caller has waited for this file to be durable, by an fsync, a close or a rename. A sync of the whole mount does not count.
    pub(crate) was_fsynced: bool,
}

impl Rhythm {
    pub(crate) fn note_write(&mut self) {
        self.writes_count = self.writes_count.saturating_add(1);
    }

    pub(crate) fn note_sync(&mut self, waits: bool) {
        self.waits_count = self.waits_count.saturating_add(waits.into());
        match std::mem::take(&mut self.writes_count) {
            0 => {}
            1 => self.lone_syncs_count = self.lone_syncs_count.saturating_add(1),
            _ => self.lone_syncs_count = 0,
        }
    }

    pub(super) fn has_waited_before(&self) -> bool {
        self.waits_count > 1
    }

    pub(crate) fn expects_sync(&self) -> bool {
        self.writes_count == 1 && self.lone_syncs_count >= LONE_SYNCS_MIN
    }
}
