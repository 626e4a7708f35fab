//! A simple model of names: what each entry of the log should have done, decided without the table's code.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_common::{InodeId, LogIndex};

use holdfast_common::limits::{NAME_BYTES_MAX, SESSION_IN_FLIGHT_MAX, SYMLINK_BYTES_MAX};
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{Attr, Code, CreateNode, Kind, Link, MutateResponse, Rename, Transact, Unlink};
use holdfast_proto::record::TableCommand;
use holdfast_proto::volume::manage::Change;
use holdfast_proto::volume::{Removal, Restore};

use super::rules::{Rules, change_of};

/// A name in a directory.
pub(crate) type Place = (u64, Vec<u8>);

#[derive(Clone, Debug, Default)]
struct Inode {
    directory: bool,
    links: u32,
    names: BTreeMap<Vec<u8>, u64>,
}

/// Inodes that a name led to, each from an index on; 0: none.
type Versions = Vec<(LogIndex, u64)>;

pub(crate) struct Names {
    inodes: BTreeMap<u64, Inode>,
    used: BTreeSet<u64>,
    sessions: BTreeMap<u64, Vec<u8>>,
    executed: BTreeSet<(u64, u64)>,
    /// Entries whose request had come before.
    repeated: u64,
    /// Changes that came in batches.
    pub(crate) deferred_count: u64,
    history: BTreeMap<Place, Versions>,
    rules: Rules,
    /// Entries of the trash that a program means to restore: the inode, and whether it is a directory.
    pub(crate) trashed: BTreeMap<u64, (u64, bool)>,
}

/// The model's verdict on an entry: a change of names, or that it must be refused.
enum Verdict {
    Changes(Vec<(Place, u64)>),
    Refused,
    /// Not about names, or nothing the model knows of.
    Silent,
}

impl Default for Names {
    fn default() -> Self {
        let root = Inode { directory: true, links: 2, names: BTreeMap::new() };
        Self {
            inodes: BTreeMap::from([(InodeId::ROOT.0, root)]),
            used: BTreeSet::from([InodeId::ROOT.0]),
            sessions: BTreeMap::new(),
            executed: BTreeSet::new(),
            repeated: 0,
            deferred_count: 0,
            history: BTreeMap::new(),
            rules: Rules::default(),
            trashed: BTreeMap::new(),
        }
    }
}

impl Names {
    /// Takes an entry and what the table answered; says what is wrong with the answer.
    pub(crate) fn apply(
        &mut self,
        index: LogIndex,
        command: &TableCommand,
        answer: &MutateResponse,
    ) -> Result<(), String> {
        let Some(op) = command.mutation.as_ref().and_then(|mutation| mutation.op.as_ref()) else { return Ok(()) };
        self.follow_sessions(op, command, answer);
        if command.session != 0 {
            if !self.sessions.contains_key(&command.session) && !matches!(op, Op::CloseSession(_)) {
                let refused = answer.code() != Code::Ok;
                return if refused { Ok(()) } else { Err("a session that ended changed something".to_owned()) };
            }
            if answer.code() == Code::Unavailable && self.may_lack_room(command) {
                // It comes again under the same number, and counts then.
                return Ok(());
            }
            if !self.executed.insert((command.session, command.sequence)) {
                self.repeated += 1;
                // Its first time counted; that this one changed nothing is seen by whoever compares the names.
                return Ok(());
            }
        }
        let Op::Batch(batch) = op else { return self.execute_under_rules(index, op, answer) };
        if answer.code() != Code::Ok {
            return Err(format!("deferred changes are refused with {:?}: {batch:?}", answer.code()));
        }
        for (change, op) in batch.changes.iter().filter_map(|change| Some((change, change.op()?))) {
            let attr = Some(Attr { inode: change.new_inode, ..Attr::default() });
            self.execute(index, op, &MutateResponse { attr, ..MutateResponse::default() })?;
            if matches!(op, Op::Create(create) if create.kind() == Kind::Directory) {
                self.made_directory(change.new_inode);
            }
            self.deferred_count += 1;
        }
        let rename = op.rename().filter(|_| answer.has_renamed);
        rename.map_or(Ok(()), |it| self.execute_under_rules(index, &Op::Rename(it.clone()), answer))
    }

    fn execute_under_rules(&mut self, index: LogIndex, op: &Op, answer: &MutateResponse) -> Result<(), String> {
        let happened = answer.code() == Code::Ok;
        match change_of(op).filter(|_| happened) {
            Some(Change::Restore(restore)) => return self.restore(index, restore),
            Some(Change::RemoveNames(removal)) => return self.remove_names(index, removal, answer),
            Some(change) => self.rules.follow(change, answer),
            None => {}
        }
        let removed = match op {
            Op::Transact(transaction) => return self.transact(index, transaction, answer),
            Op::Unlink(op) => self.now(op.parent, &op.name),
            Op::Rename(op) if !op.exchange => self.now(op.new_parent, &op.new_name),
            _ => 0,
        };
        let has_effect = || matches!(self.judge(op, answer), Verdict::Changes(changes) if !changes.is_empty());
        if happened && self.rules.forbids(op, removed) && has_effect() {
            return Err(format!("done against the mode or a snapshot: {op:?}"));
        }
        if self.rules.excuses(answer.code(), removed) { Ok(()) } else { self.execute(index, op, answer) }
    }

    fn transact(&mut self, index: LogIndex, transaction: &Transact, answer: &MutateResponse) -> Result<(), String> {
        let holds = transaction.names.iter().all(|guard| self.now(guard.parent, &guard.name) == guard.inode);
        match (answer.code(), holds) {
            (Code::Ok, true) => transaction.ops().try_for_each(|op| self.execute_under_rules(index, &op, answer)),
            (Code::Ok, false) | (Code::Changed, true) => Err(format!("guards are misjudged: {transaction:?}")),
            _ => Ok(()),
        }
    }

    fn remove_names(&mut self, index: LogIndex, removal: &Removal, answer: &MutateResponse) -> Result<(), String> {
        let top = removal.requester.as_ref().map_or(0, |by| by.top);
        for ((number, name), op) in (0..).zip(&removal.names).zip(removal.ops()) {
            let code = answer.refusals.iter().find(|it| it.index == number).map_or(Code::Ok, |it| it.code());
            if removal.is_purge && [Code::Changed, Code::NoSpace].contains(&code) {
                continue;
            }
            if self.is_below(name.parent, top) && self.now(name.parent, &name.name) == name.inode {
                self.execute_under_rules(index, &op, &holdfast_table::refusal(code))?;
            } else if code == Code::Ok {
                return Err(format!("a removal has left its tree, or met another inode: {removal:?}"));
            }
        }
        Ok(())
    }

    fn restore(&mut self, index: LogIndex, restore: &Restore) -> Result<(), String> {
        let entry = self.trashed.remove(&restore.id).filter(|_| self.now(restore.parent, &restore.name) == 0);
        let (inode, is_directory) = entry.ok_or_else(|| format!("done, and should have been refused: {restore:?}"))?;
        self.set(index, (restore.parent, restore.name.to_vec()), inode);
        if is_directory {
            self.made_directory(inode);
        }
        Ok(())
    }

    fn execute(&mut self, index: LogIndex, op: &Op, answer: &MutateResponse) -> Result<(), String> {
        let happened = answer.code() == Code::Ok;
        match (self.judge(op, answer), happened) {
            (Verdict::Changes(changes), true) => {
                changes.into_iter().for_each(|(place, inode)| self.set(index, place, inode));
                // What has no name is nobody's parent and cannot be linked again.
                self.inodes.retain(|_, inode| inode.links > 0);
                Ok(())
            }
            (Verdict::Changes(changes), false) => {
                Err(format!("refused with {:?}, and should have made {changes:?}", answer.code()))
            }
            (Verdict::Refused, true) => Err(format!("done, and should have been refused: {op:?}")),
            (Verdict::Refused, false) | (Verdict::Silent, _) => Ok(()),
        }
    }

    /// Whether the session has as many unacknowledged replies as a table remembers (R8). Its oldest request is never refused for that.
    fn may_lack_room(&self, command: &TableCommand) -> bool {
        let remembered =
            self.executed.range((command.session, command.acknowledged_below)..=(command.session, u64::MAX));
        command.sequence > command.acknowledged_below && remembered.count() >= SESSION_IN_FLIGHT_MAX
    }

    fn follow_sessions(&mut self, op: &Op, command: &TableCommand, answer: &MutateResponse) {
        match op {
            Op::OpenSession(open) if answer.code() == Code::Ok => {
                self.sessions.retain(|_, key| *key != open.client_key);
                self.sessions.insert(answer.session, open.client_key.to_vec());
            }
            Op::CloseSession(_) => drop(self.sessions.remove(&command.session)),
            Op::ExpireSessions(expire) => {
                expire.sessions.iter().for_each(|session| drop(self.sessions.remove(session)));
            }
            _ => {}
        }
    }

    fn judge(&self, op: &Op, answer: &MutateResponse) -> Verdict {
        match op {
            Op::Create(create) => self.judge_create(create, answer),
            Op::Link(link) => self.judge_link(link),
            Op::Unlink(unlink) => self.judge_unlink(unlink),
            Op::Rename(rename) => self.judge_rename(rename),
            _ => Verdict::Silent,
        }
    }

    fn child(&self, parent: u64, name: &[u8]) -> Option<u64> {
        self.inodes.get(&parent)?.names.get(name).copied()
    }

    fn is_directory(&self, inode: u64) -> bool {
        self.inodes.get(&inode).is_some_and(|inode| inode.directory)
    }

    fn judge_create(&self, create: &CreateNode, answer: &MutateResponse) -> Verdict {
        let is_too_long = create.name.len() > NAME_BYTES_MAX || create.target.len() > SYMLINK_BYTES_MAX;
        if is_too_long || !self.is_directory(create.parent) {
            return Verdict::Refused;
        }
        let made = answer.attr.map_or(0, |attr| attr.inode);
        match self.child(create.parent, &create.name) {
            None if made != 0 && self.used.contains(&made) => Verdict::Refused,
            None => Verdict::Changes(vec![((create.parent, create.name.to_vec()), made)]),
            Some(there) => {
                let opens = !create.exclusive && create.kind() == Kind::File && !self.is_directory(there);
                if !opens {
                    Verdict::Refused
                } else if answer.code() == Code::Ok && made != there {
                    // It answers another file than is there.
                    Verdict::Refused
                } else {
                    Verdict::Changes(Vec::new())
                }
            }
        }
    }

    fn judge_link(&self, link: &Link) -> Verdict {
        let linkable = self.inodes.get(&link.inode).is_some_and(|inode| !inode.directory);
        if !linkable || !self.is_directory(link.parent) || self.child(link.parent, &link.name).is_some() {
            return Verdict::Refused;
        }
        Verdict::Changes(vec![((link.parent, link.name.to_vec()), link.inode)])
    }

    fn judge_unlink(&self, unlink: &Unlink) -> Verdict {
        let Some(inode) = self.child(unlink.parent, &unlink.name) else { return Verdict::Refused };
        let empty = self.inodes.get(&inode).is_none_or(|inode| inode.names.is_empty());
        if self.is_directory(inode) != unlink.directory || !empty {
            return Verdict::Refused;
        }
        Verdict::Changes(vec![((unlink.parent, unlink.name.to_vec()), 0)])
    }

    fn judge_rename(&self, rename: &Rename) -> Verdict {
        let Some(moved) = self.child(rename.parent, &rename.name) else { return Verdict::Refused };
        if !self.is_directory(rename.new_parent) || self.is_below(rename.new_parent, moved) {
            return Verdict::Refused;
        }
        let (from, to) = ((rename.parent, rename.name.to_vec()), (rename.new_parent, rename.new_name.to_vec()));
        let there = self.child(rename.new_parent, &rename.new_name);
        match there {
            None if rename.exchange => Verdict::Refused,
            None => Verdict::Changes(vec![(from, 0), (to, moved)]),
            Some(_) if rename.no_replace => Verdict::Refused,
            Some(other) if rename.exchange => {
                if self.is_below(rename.parent, other) {
                    return Verdict::Refused;
                }
                Verdict::Changes(vec![(from, other), (to, moved)])
            }
            Some(other) if other == moved => Verdict::Changes(Vec::new()),
            Some(other) => {
                let empty = self.inodes.get(&other).is_none_or(|inode| inode.names.is_empty());
                if self.is_directory(other) != self.is_directory(moved) || !empty {
                    return Verdict::Refused;
                }
                Verdict::Changes(vec![(from, 0), (to, moved)])
            }
        }
    }

    /// Whether an inode is `above`, or in it at any depth.
    fn is_below(&self, inode: u64, above: u64) -> bool {
        let mut waiting = vec![above];
        while let Some(at) = waiting.pop() {
            if at == inode {
                return true;
            }
            waiting.extend(self.inodes.get(&at).into_iter().flat_map(|at| at.names.values().copied()));
        }
        false
    }

    fn set(&mut self, index: LogIndex, place: Place, inode: u64) {
        let names = &mut self.inodes.entry(place.0).or_default().names;
        let former = if inode == 0 { names.remove(&place.1) } else { names.insert(place.1.clone(), inode) };
        if let Some(former) = former.and_then(|former| self.inodes.get_mut(&former)) {
            former.links = former.links.saturating_sub(1);
        }
        if inode != 0 {
            self.used.insert(inode);
            self.inodes.entry(inode).or_default().links += 1;
        }
        self.history.entry(place).or_default().push((index, inode));
    }

    /// Notes that an inode that was made is a directory.
    pub(crate) fn made_directory(&mut self, inode: u64) {
        if let Some(inode) = self.inodes.get_mut(&inode) {
            inode.directory = true;
        }
    }

    /// The inode that the model believes a name leads to now; 0: none.
    pub(crate) fn now(&self, parent: u64, name: &[u8]) -> u64 {
        self.child(parent, name).unwrap_or(0)
    }

    /// The names of a directory now.
    pub(crate) fn listing(&self, parent: u64) -> BTreeMap<Vec<u8>, u64> {
        self.inodes.get(&parent).map(|inode| inode.names.clone()).unwrap_or_default()
    }

    /// The inode that a name led to at an index.
    fn at(&self, parent: u64, name: &[u8], index: LogIndex) -> u64 {
        let Some(versions) = self.history.get(&(parent, name.to_vec())) else { return 0 };
        versions.iter().rev().find(|(from, _)| *from <= index).map_or(0, |(_, inode)| *inode)
    }

    /// The first index from `low` to `high` at which a name led to `inode`.
    pub(crate) fn first_time(
        &self,
        parent: u64,
        name: &[u8],
        inode: u64,
        low: LogIndex,
        high: LogIndex,
    ) -> Option<LogIndex> {
        if self.at(parent, name, low) == inode {
            return Some(low);
        }
        let versions = self.history.get(&(parent, name.to_vec()))?;
        versions.iter().find(|(from, led)| *from > low && *from <= high && *led == inode).map(|(from, _)| *from)
    }

    /// The first index from `low` to `high` at which a directory had exactly these names.
    pub(crate) fn first_listing(
        &self,
        parent: u64,
        seen: &BTreeMap<Vec<u8>, u64>,
        low: LogIndex,
        high: LogIndex,
    ) -> Option<LogIndex> {
        let places: Vec<_> = self.history.iter().filter(|(place, _)| place.0 == parent).collect();
        let mut moments: Vec<LogIndex> =
            places.iter().flat_map(|(_, versions)| versions.iter().map(|(at, _)| *at)).collect();
        moments.retain(|at| *at > low && *at <= high);
        moments.push(low);
        moments.sort();
        moments.into_iter().find(|at| {
            let there = places.iter().filter(|(place, _)| self.at(parent, &place.1, *at) != 0);
            let listing: BTreeMap<Vec<u8>, u64> =
                there.map(|(place, _)| (place.1.clone(), self.at(parent, &place.1, *at))).collect();
            listing == *seen
        })
    }

    /// Count of entries whose request had come before.
    pub(crate) fn repeated(&self) -> u64 {
        self.repeated
    }

    /// Whether a command was applied before.
    pub(crate) fn has_executed(&self, command: &TableCommand) -> bool {
        self.executed.contains(&(command.session, command.sequence))
    }

    /// Whether a session is open.
    pub(crate) fn has_session(&self, session: u64) -> bool {
        self.sessions.contains_key(&session)
    }

    /// The open session of a client.
    pub(crate) fn session_of(&self, client_key: &[u8]) -> Option<u64> {
        self.sessions.iter().find(|(_, key)| *key == client_key).map(|(session, _)| *session)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_proto::meta::{Configure, Mutation, OpenSession};
    use holdfast_table::{COMMAND_VERSION, Table};

    use super::*;

    /// One request is lost, so the replies to all later ones stay unacknowledged until the table has no space for another.
    #[test]
    fn a_rename_that_finds_no_room_for_its_reply_is_executed_later() {
        let (mut table, mut names, mut index) = (Table::new(), Names::default(), LogIndex::ZERO);
        let mut apply = |(session, sequence, acknowledged_below), op| {
            let (version, mutation) = (COMMAND_VERSION, Some(Mutation { op: Some(op), uid: None }));
            let command =
                TableCommand { version, session, sequence, acknowledged_below, mutation, ..Default::default() };
            let answer = table.apply(&command).unwrap();
            index = index.next();
            names.apply(index, &command, &answer).unwrap();
            answer
        };
        let volume = Configure { volume: 1, incarnation: 1, data_shards: 2, parity_shards: 1, ..Default::default() };
        apply((0, 0, 0), Op::Configure(volume));
        let session =
            apply((0, 0, 0), Op::OpenSession(OpenSession { client_key: "key".into(), ..Default::default() })).session;
        let (parent, last) = (InodeId::ROOT.0, SESSION_IN_FLIGHT_MAX as u64 + 2);
        for sequence in 2..last {
            let (name, kind) = (sequence.to_string().into(), Kind::File.into());
            let create = CreateNode { parent, name, kind, exclusive: true, ..Default::default() };
            assert_eq!(apply((session, sequence, 1), Op::Create(create)).code(), Code::Ok);
        }
        let rename = Op::Rename(Rename {
            parent,
            name: "2".into(),
            new_parent: parent,
            new_name: "new".into(),
            ..Default::default()
        });
        assert_eq!(apply((session, last, 1), rename.clone()).code(), Code::Unavailable);
        assert_eq!(apply((session, last, last), rename).code(), Code::Ok);
        assert!(names.now(parent, b"new") != 0 && names.now(parent, b"2") == 0);
    }
}
