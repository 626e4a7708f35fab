//! Removes a batch of names below a requester's top directory (decision 27).

use crate::guards::access::{SEARCH, STICKY, WRITE};
use crate::level::SUBTREES_LEVEL;
use crate::queries::subtrees::Scope;
use crate::{Denial, Fault, Outcome, Table};
use holdfast_common::{InodeId, SessionId};
use holdfast_proto::meta::{Code, MutateResponse, NameRefusal};
use holdfast_proto::volume::{Removal, RemovedName};

impl Table {
    /// Each name is an ordinary unlink, so credentials, modes, flags, Object Lock, the trash and the feed apply to it.
    pub(super) fn remove_names(&mut self, op: &Removal, session: SessionId, now_ns: i64) -> Outcome<MutateResponse> {
        let is_valid = self.feature_level() >= SUBTREES_LEVEL && op.names.len() <= Removal::NAMES_MAX;
        let by = op.requester.as_ref().filter(|_| is_valid).ok_or(Code::Invalid)?;
        let (mut scope, mut response) = (Scope::new(by, InodeId(by.top)), MutateResponse::default());
        if op.is_purge {
            // As through a mount, a versioned bucket keeps the object as a version.
            self.scratch.store = self.store_in(InodeId::ROOT);
        }
        for ((index, name), unlink) in (0..).zip(&op.names).zip(op.ops()) {
            let mut checked = self.check_own_removal(&mut scope, name);
            if op.is_purge {
                // The room in the trash depends on the preceding name.
                std::mem::take(&mut self.scratch.trashed).into_iter().for_each(|it| self.recount_trashed(it));
                checked = checked.and_then(|()| self.check_purge(op, name));
            }
            let denial = match checked.and_then(|()| self.dispatch(&unlink, &unlink.effects(), session, now_ns)) {
                Ok(_) => continue,
                Err(Fault::Refused(code)) => Denial::of(code),
                Err(Fault::Denied(denial)) => denial,
                Err(broken) => return Err(broken),
            };
            response.refusals.push(NameRefusal { index, code: denial.code.into(), reason: denial.reason.into() });
        }
        Ok(response)
    }

    fn check_own_removal(&self, scope: &mut Scope<'_>, name: &RemovedName) -> Outcome<()> {
        let (parent, uid) = (InodeId(name.parent), scope.by.uid);
        let directory = scope.enter(self.view(), parent, WRITE | SEARCH)?;
        let dentry =
            self.view().dentry(parent, &name.name).filter(|it| it.inode.0 == name.inode).ok_or(Code::NotFound)?;
        let is_restricted = directory.mode & STICKY != 0 && uid != 0 && uid != directory.uid;
        if is_restricted && self.view().inode(dentry.inode)?.uid != uid {
            Err(Code::NotPermitted.into())
        } else {
            Ok(())
        }
    }
}
