//! Open files: handles to inodes, and the inodes that somebody has open or that hold unflushed data; and which questions
//! are under way, so that no answer goes back behind what was known here. Pure.

mod guards;
mod handover;

use super::effects::OpId;
use super::inode::Inode;
use super::loss::{Guard, Loss};
use super::map_cache::MapBudget;
use super::questions::{Question, Questions};
use super::readahead::Readahead;
use super::records::Key;
use super::sabotage::Sabotage;
use crate::{Error, FileHandle, OpenMode};
use holdfast_common::{InodeId, Rights};
use holdfast_proto::meta::{Attr, MutateResponse, ReadResponse};
use std::collections::{BTreeMap, VecDeque};

#[derive(Debug, Default)]
pub(crate) struct OpenFile {
    pub(crate) inode: InodeId,
    pub(crate) mode: OpenMode,
    pub(crate) readahead: Readahead,
    /// A lost write that its fsync has not told of yet (R22).
    error: Option<Error>,
    /// The write was lost before the handle was opened: only fsync tells of it. If close did, every reader of the file would fail.
    is_inherited: bool,
    /// Applies while it has an error that is not inherited.
    guard: Guard,
    /// The error of every further read, write and lock.
    pub(crate) revoked: Option<Error>,
    /// An fsync has told of a lost write.
    has_reported: bool,
    /// See [`crate::FileSystem::label_handle`].
    label: u64,
}

/// Files that nobody has open and that are remembered for a lost write which no fsync has told of. Some 500 bytes each.
const LOSSES_REMEMBERED_MAX: usize = 1024;

#[derive(Debug, Default)]
pub(crate) struct Files {
    handles: BTreeMap<u64, OpenFile>,
    pub(crate) next_handle: u64,
    inodes: BTreeMap<InodeId, Inode>,
    maps: MapBudget,
    questions: Questions,
    /// Inodes that stay only for a lost write, in the order of their last use: at most [`LOSSES_REMEMBERED_MAX`].
    remembered: VecDeque<InodeId>,
    /// Those that came from the ledger raise that limit, so that a crash hides none of its losses.
    restored_losses_count: usize,
    /// Whether any file has ever lost a write.
    has_lost: bool,
    /// Keys of the ledger whose records this step may have changed.
    pub(crate) touched: Vec<Key>,
    /// Of inodes that are open or not: a change that is sent again must not pass what was written since.
    changes: BTreeMap<InodeId, Changes>,
    sabotage: Sabotage,
}

/// Changes of an inode that no commit may overtake, nor be overtaken by (R8, R9).
#[derive(Debug, Default)]
pub(crate) struct Changes {
    pub(crate) under_way: Option<OpId>,
    pub(crate) waiting: VecDeque<OpId>,
}

impl Files {
    pub(crate) fn new(sabotage: Sabotage) -> Self {
        Self { sabotage, ..Self::default() }
    }

    pub(crate) fn begin_question(&mut self) -> Question {
        self.questions.begin()
    }

    /// The answer was taken in, or will never be.
    pub(crate) fn end_question(&mut self, question: Question) {
        self.questions.end(question);
    }

    /// Opens an inode whose present attributes are these. A lost write that no fsync has told of is this handle's to tell of, too.
    pub(crate) fn open(&mut self, attributes: Attr, mode: OpenMode) -> (FileHandle, &mut Inode) {
        let attributes = self.questions.not_older(attributes);
        self.next_handle += 1;
        let handle = self.next_handle;
        let id = InodeId(attributes.inode);
        let inode = self.inodes.entry(id).or_insert_with(|| Inode::new(attributes, self.sabotage));
        inode.refresh(attributes);
        inode.handles.insert(handle);
        let error = inode.loss.as_ref().map(|loss| loss.error.clone());
        let is_inherited = error.is_some();
        if is_inherited {
            self.remembered.retain(|remembered| *remembered != id);
        }
        self.handles.insert(handle, OpenFile { inode: id, mode, error, is_inherited, ..OpenFile::default() });
        self.touched.extend([Key::Mount, Key::Handle(handle)]);
        (FileHandle(handle), inode)
    }

    /// An open file.
    ///
    /// # Errors
    /// [`Error::BadHandle`].
    pub(crate) fn file(&mut self, handle: FileHandle) -> Result<&mut OpenFile, Error> {
        self.handles.get_mut(&handle.0).ok_or(Error::BadHandle)
    }

    /// An open file with its inode.
    ///
    /// # Errors
    /// [`Error::BadHandle`], [`Error::LockLost`].
    pub(crate) fn opened(&mut self, handle: FileHandle) -> Result<(&mut OpenFile, &mut Inode), Error> {
        let file = self.handles.get_mut(&handle.0).ok_or(Error::BadHandle)?;
        if let Some(error) = &file.revoked {
            return Err(error.clone());
        }
        let inode = self.inodes.get_mut(&file.inode).expect("a handle keeps its inode");
        Ok((file, inode))
    }

    pub(crate) fn inode(&mut self, id: InodeId) -> Option<&mut Inode> {
        self.inodes.get_mut(&id)
    }

    pub(crate) fn get(&self, id: InodeId) -> Option<&Inode> {
        self.inodes.get(&id)
    }

    pub(crate) fn of_handle(&self, handle: FileHandle) -> Option<&Inode> {
        self.get(self.handles.get(&handle.0)?.inode)
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = InodeId> {
        self.inodes.keys().copied()
    }

    pub(crate) fn has_writer(&self, id: InodeId) -> bool {
        self.get(id).is_some_and(|inode| inode.handles.iter().any(|handle| self.handles[handle].mode.write))
    }

    /// Rights that the handles and the unflushed data of an inode need.
    pub(crate) fn needs(&self, id: InodeId) -> Rights {
        let writes = |inode: &Inode| !inode.is_clean() || self.has_writer(id);
        self.get(id).filter(|inode| !inode.is_unused()).map_or(Rights::empty(), |inode| Rights::of_open(writes(inode)))
    }

    pub(crate) fn inodes(&mut self) -> impl Iterator<Item = &mut Inode> {
        self.inodes.values_mut()
    }

    /// Does something that may change the inode's map. Nothing else may, so that the running total is right.
    pub(crate) fn change_map<T>(&mut self, id: InodeId, change: impl FnOnce(&mut Inode) -> T) -> Option<T> {
        let inode = self.inodes.get_mut(&id)?;
        let before = inode.map_bytes();
        let changed = change(inode);
        self.maps.note_change(id, before, inode.map_bytes());
        Some(changed)
    }

    /// Bytes that the maps of all inodes take.
    pub(crate) fn map_bytes(&self) -> usize {
        self.maps.used_bytes()
    }

    /// Keeps the maps within their budget.
    pub(crate) fn bound_maps(&mut self, budget_bytes: usize) {
        while self.maps.used_bytes() > budget_bytes {
            let Some(inode) = self.maps.eviction_order().next().and_then(|id| self.inodes.get_mut(&id)) else { return };
            let before = inode.map_bytes();
            inode.evict_map_range();
            self.maps.note_eviction(inode.id, before, inode.map_bytes());
        }
    }

    /// Forgets a handle. Its inode stays until [`Files::forget_unused`].
    ///
    /// # Errors
    /// [`Error::BadHandle`].
    pub(crate) fn close(&mut self, handle: FileHandle) -> Result<InodeId, Error> {
        let file = self.handles.remove(&handle.0).ok_or(Error::BadHandle)?;
        self.touched.push(Key::Handle(handle.0));
        if let Some(inode) = self.inodes.get_mut(&file.inode) {
            inode.handles.remove(&handle.0);
        }
        Ok(file.inode)
    }

    /// Drops the inode's state if nobody has it open and nothing of it is under way. One with a lost write to tell of is
    /// remembered, in place of the one that is remembered longest.
    pub(crate) fn forget_unused(&mut self, id: InodeId) {
        let Some(inode) = self.inodes.get(&id).filter(|inode| inode.is_unused()) else { return };
        if inode.loss.is_none() {
            return self.forget(id);
        }
        if !self.remembered.contains(&id) {
            self.change_map(id, Inode::forget_map);
            self.remembered.push_back(id);
        }
        if self.remembered.len() > LOSSES_REMEMBERED_MAX + self.restored_losses_count
            && let Some(oldest) = self.remembered.pop_front()
        {
            self.forget(oldest);
        }
    }

    fn forget(&mut self, id: InodeId) {
        if let Some(inode) = self.inodes.get(&id) {
            self.questions.let_go(inode.attributes());
            self.maps.note_eviction(id, inode.map_bytes(), 0);
            self.inodes.remove(&id);
            self.touched.push(Key::Inode(id));
        }
    }

    /// A write was lost: every handle that is open now tells of it, and each that is opened until one has (R22). The first reason
    /// stays.
    pub(crate) fn lost(&mut self, id: InodeId, error: &Error) {
        let Some(inode) = self.inodes.get_mut(&id) else { return };
        inode.loss = Some(Loss::new(inode.loss.as_ref().map_or(error, |first| &first.error)));
        self.has_lost = true;
        inode.losses_count += 1;
        self.touched.extend(inode.handles.iter().copied().map(Key::Handle).chain([Key::Inode(id)]));
        for handle in &inode.handles {
            if let Some(file) = self.handles.get_mut(handle) {
                file.error.get_or_insert_with(|| error.clone());
                (file.is_inherited, file.guard) = (false, Guard::All);
            }
        }
    }

    /// The lost write that a close reports. This changes nothing: the kernel discards the result at every exit and exec.
    pub(crate) fn told_by_close(&self, handle: FileHandle) -> Option<Error> {
        self.handles.get(&handle.0).filter(|file| !file.is_inherited)?.error.clone()
    }

    /// A lost write that no call has told of. It counts as heard from now on, and stays to be told by fsync.
    pub(crate) fn hear(&mut self, id: InodeId) -> Option<Error> {
        let loss = self.inodes.get_mut(&id)?.loss.as_mut()?;
        self.touched.push(Key::Inode(id));
        (!std::mem::replace(&mut loss.was_heard, true)).then(|| loss.error.clone())
    }

    pub(crate) fn may_have_losses(&self) -> bool {
        self.has_lost
    }

    /// The lost write that fsync tells of: this handle has told it then, and handles that are opened from now on need not.
    pub(crate) fn tell(&mut self, handle: FileHandle) -> Option<Error> {
        let file = self.handles.get_mut(&handle.0)?;
        let error = file.error.take()?;
        file.has_reported = true;
        self.touched.extend([Key::Handle(handle.0), Key::Inode(file.inode)]);
        if let Some(inode) = self.inodes.get_mut(&file.inode) {
            inode.loss = None;
        }
        Some(error)
    }

    /// The changes of an inode. To be followed by [`Files::forget_unchanged`] once one has ended.
    pub(crate) fn changes(&mut self, id: InodeId) -> &mut Changes {
        self.changes.entry(id).or_default()
    }

    pub(crate) fn is_changing(&self, id: InodeId) -> bool {
        self.changes.get(&id).is_some_and(|changes| changes.under_way.is_some())
    }

    /// Whether a change of the inode is under way or waits for its turn.
    pub(crate) fn has_changes(&self, id: InodeId) -> bool {
        self.changes.get(&id).is_some_and(|changes| changes.under_way.is_some() || !changes.waiting.is_empty())
    }

    /// Drops the record of changes if there are none.
    pub(crate) fn forget_unchanged(&mut self, id: InodeId) {
        if !self.has_changes(id) {
            self.changes.remove(&id);
        }
    }

    /// A lost write was to be told by a handle, and was not: it is to be told as before.
    pub(crate) fn tell_again(&mut self, handle: FileHandle, error: Error) {
        let Some(file) = self.handles.get_mut(&handle.0) else { return };
        if let Some(inode) = self.inodes.get_mut(&file.inode) {
            inode.loss.get_or_insert_with(|| Loss::new(&error));
        }
        file.error.get_or_insert(error);
        self.touched.extend([Key::Handle(handle.0), Key::Inode(file.inode)]);
    }

    /// Inodes with a lost write that nobody was told of.
    pub(crate) fn untold(&self) -> Vec<InodeId> {
        let is_unheard = |inode: &&Inode| inode.loss.as_ref().is_some_and(|loss| !loss.was_heard);
        let kept = self.inodes.values().filter(is_unheard).map(|inode| inode.id);
        // A handle whose file is lost fails every call anyway.
        let is_due = |file: &&OpenFile| file.error.is_some() && file.revoked != Some(Error::SessionLost);
        let mut untold: Vec<InodeId> =
            kept.chain(self.handles.values().filter(is_due).map(|file| file.inode)).collect();
        untold.sort_unstable();
        untold.dedup();
        untold
    }

    /// Takes attributes from the table as this mount must show them.
    pub(crate) fn see(&mut self, attributes: Attr) -> Attr {
        self.note_links(&attributes);
        match self.inodes.get_mut(&InodeId(attributes.inode)) {
            Some(inode) => inode.refresh(attributes),
            None => self.questions.not_older(attributes),
        }
    }

    /// Takes in every attribute of an answer, and makes them what this mount must show.
    pub(crate) fn see_read(&mut self, response: &mut ReadResponse) {
        let entries = response.entries.iter_mut().filter_map(|entry| entry.attr.as_mut());
        for attributes in response.attr.iter_mut().chain(entries) {
            *attributes = self.see(*attributes);
        }
    }

    /// As [`Files::see_read`]. What was changed is acknowledged now: an answer to a question from before must not go behind it.
    pub(crate) fn see_mutated(&mut self, response: &mut MutateResponse) {
        for attributes in response.attr.iter_mut().chain(&mut response.other_attr) {
            *attributes = self.see_changed(*attributes);
        }
    }

    /// The same for one inode.
    pub(crate) fn see_changed(&mut self, attributes: Attr) -> Attr {
        let shown = self.see(attributes);
        if !self.inodes.contains_key(&InodeId(shown.inode)) {
            self.questions.let_go(shown);
        }
        shown
    }

    /// Deferred changes were lost, or got an earlier time: attributes from `ctime_ns` on count, although they seem older.
    pub(crate) fn set_change_time(&mut self, id: InodeId, ctime_ns: i64) {
        self.inode(id).into_iter().for_each(|open| open.set_change_time(ctime_ns));
        self.questions.set_change_time(id, ctime_ns);
    }

    /// Fails all further reads and writes through the open handles of an inode.
    pub(crate) fn revoke_handles(&mut self, id: InodeId) {
        for handle in self.get(id).map(|inode| inode.handles.clone()).unwrap_or_default() {
            self.revoke(handle, Error::SessionLost);
        }
    }

    /// The loss of the file outranks that of a lock, because it also fails every fsync.
    pub(crate) fn revoke(&mut self, handle: u64, error: Error) {
        if let Some(file) = self.handles.get_mut(&handle).filter(|file| file.revoked != Some(Error::SessionLost)) {
            file.revoked = Some(error);
        }
        self.touched.push(Key::Handle(handle));
    }
}

#[cfg(test)]
mod tests;
