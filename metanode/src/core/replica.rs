//! Answers the readers of a replica from the snapshot that it shows.

use holdfast_common::{InodeId, SessionId};
use holdfast_proto::meta::read_request::Op;
use holdfast_proto::meta::{Code, GetAttr, Lookup, ReadRequest, ReadResponse};
use holdfast_proto::security::Limits;
use holdfast_proto::snapshots::{DIRECTORY_NAME, live, tag_of};
use holdfast_table::{Shown, Table};

fn subject(request: &mut ReadRequest) -> Option<&mut u64> {
    Some(match request.op.as_mut()? {
        Op::Lookup(op) => &mut op.parent,
        Op::GetAttr(op) => &mut op.inode,
        Op::Open(op) => &mut op.inode,
        Op::ReadDirectory(op) => &mut op.inode,
        Op::ReadMap(op) => &mut op.inode,
        Op::ReadLink(op) => &mut op.inode,
        Op::GetXattr(op) => &mut op.inode,
        Op::ListXattr(op) => &mut op.inode,
        Op::Resolve(op) => &mut op.inode,
        Op::ListKeys(op) => &mut op.inode,
        _ => return None,
    })
}

/// The request for the shown snapshot, if this one names a live inode of a replica. Only directories have such numbers there.
pub(super) fn redirect(
    table: &Table,
    request: &ReadRequest,
    limits: Limits,
) -> Result<Option<(ReadRequest, Shown)>, Code> {
    let session = SessionId(request.session);
    if !table.volume().is_replica_for(session) {
        return Ok(None);
    }
    let mut request = request.clone();
    let Some(inode) = subject(&mut request).filter(|it| tag_of(InodeId(**it)) == 0) else { return Ok(None) };
    let shown = table.shown(session, InodeId(*inode));
    if !shown.is_redirected {
        return Err(Code::Stale);
    }
    *inode = shown.inode.0;
    if let Some(Op::Lookup(op)) = &request.op
        && let Some(InodeId(inode)) = special(table, session, op, limits)
    {
        request.op = Some(Op::GetAttr(GetAttr { inode, is_stat: false }));
    }
    Ok(Some((request, shown)))
}

/// The names that lead elsewhere than in a snapshot: `..` at the top, and `.snapshots`.
fn special(table: &Table, session: SessionId, op: &Lookup, limits: Limits) -> Option<InodeId> {
    let parent = InodeId(op.parent);
    if op.name == ".." && [InodeId::ROOT.0, limits.directory].contains(&live(parent).0) {
        return Some(parent);
    }
    let is_index = op.name == DIRECTORY_NAME && table.entry(parent, &op.name).inode == 0;
    is_index.then(|| table.snapshot_index(session, parent))?
}

/// Gives the directories in the answer to a redirected request their live numbers.
pub(super) fn renumber(response: &mut ReadResponse, shown: Shown) {
    let keys = response.keys.iter_mut().flat_map(|page| &mut page.entries).filter_map(|it| it.attr.as_mut());
    for attr in response.attr.iter_mut().chain(keys) {
        *attr = shown.attr(*attr);
    }
    for entry in &mut response.entries {
        *entry = shown.entry(std::mem::take(entry));
    }
}
