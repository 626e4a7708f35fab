//! The inodes that the kernel has, and what it was told of them. Pure.

use bytes::Bytes;
use holdfast_common::Owner;
use holdfast_fuse::NodeId;
use holdfast_fuse::answer::Attributes;
use std::collections::HashMap;
use std::hash::BuildHasher;

/// The attributes by which the kernel checks a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Told {
    pub(super) owner: Owner,
    pub(super) mode: u32,
    /// Another mount has changed the owner, and the kernel may have discarded the reply that said so.
    pub(super) is_doubtful: bool,
}

#[derive(Debug)]
struct Node {
    lookups: u64,
    told: Told,
    is_orphan: bool,
    details: Details,
}

#[derive(Debug)]
enum Details {
    /// A regular file's directories and names, if those are tracked.
    Names(Vec<(NodeId, Bytes)>),
    /// The census covers only regular files, so the attributes of other inodes are kept.
    Attributes(Box<Attributes>),
}

#[derive(Debug, Default)]
pub(super) struct Nodes {
    nodes: HashMap<NodeId, Node>,
    /// The file to which each name leads in the kernel, by the hash of directory and name. Only for a kernel that cannot prune.
    names: Option<HashMap<u64, NodeId>>,
}

impl Nodes {
    pub(super) fn track_names(&mut self) {
        self.names.get_or_insert_default();
    }

    /// The kernel gets attributes. Those that follow its own chown(2) are never discarded.
    pub(super) fn tell(&mut self, node: NodeId, attributes: &Attributes, follows_chown: bool) {
        self.enter(node, attributes, follows_chown);
    }

    fn enter(&mut self, node: NodeId, attributes: &Attributes, follows_chown: bool) -> &mut Node {
        let Attributes { uid, gid, mode, .. } = *attributes;
        let told = Told { owner: Owner { uid, gid }, mode, is_doubtful: false };
        let known = self.nodes.entry(node).or_insert_with(|| {
            let is_file = mode & libc::S_IFMT == libc::S_IFREG;
            let details = if is_file { Details::Names(Vec::new()) } else { Details::Attributes(Box::default()) };
            Node { lookups: 0, told, is_orphan: false, details }
        });
        let is_doubtful = !follows_chown && (known.told.is_doubtful || known.told.owner != told.owner);
        known.told = Told { is_doubtful, ..told };
        if let Details::Attributes(last) = &mut known.details {
            **last = *attributes;
        }
        known
    }

    /// The kernel gets an entry, which it counts.
    pub(super) fn look_up(&mut self, node: NodeId, attributes: &Attributes) {
        self.enter(node, attributes, false).lookups += 1;
    }

    /// The counts of an earlier process are unknown, so the kernel may give back more.
    pub(super) fn forget(&mut self, node: NodeId, lookups: u64) {
        let Some(known) = self.nodes.get_mut(&node) else { return };
        known.lookups = known.lookups.saturating_sub(lookups);
        if known.lookups == 0
            && let Some(Node { details: Details::Names(own), .. }) = self.nodes.remove(&node)
            && let Some(names) = &mut self.names
        {
            for (parent, name) in own {
                let key = names.hasher().hash_one((&parent, &name[..]));
                names.remove(&key);
            }
        }
    }

    /// Lets a name lead to another node, or to none. Returns the file to which it led.
    pub(super) fn bind(&mut self, parent: NodeId, name: &[u8], node: Option<NodeId>) -> Option<NodeId> {
        let names = self.names.as_mut()?;
        let key = names.hasher().hash_one((&parent, name));
        let former = names.get(&key).copied();
        if former == node {
            return former;
        }
        if let Some(Details::Names(own)) =
            names.remove(&key).and_then(|it| self.nodes.get_mut(&it)).map(|it| &mut it.details)
        {
            own.retain(|it| it.0 != parent || it.1 != name);
        }
        if let Some(node) = node
            && let Some(Details::Names(own)) = self.nodes.get_mut(&node).map(|it| &mut it.details)
        {
            own.reserve_exact(1);
            own.push((parent, Bytes::copy_from_slice(name)));
            names.insert(key, node);
        }
        former
    }

    pub(super) fn rename(&mut self, from: (NodeId, &[u8]), to: (NodeId, &[u8]), exchanges: bool) {
        let moved = self.bind(from.0, from.1, None);
        let replaced = self.bind(to.0, to.1, moved);
        self.bind(from.0, from.1, replaced.filter(|_| exchanges));
    }

    pub(super) fn told(&self, node: NodeId) -> Option<Told> {
        self.nodes.get(&node).map(|known| known.told)
    }

    /// The last attributes of an inode other than a regular file.
    pub(super) fn last_attributes(&self, node: NodeId) -> Option<Attributes> {
        let Details::Attributes(last) = &self.nodes.get(&node)?.details else { return None };
        Some(**last)
    }

    /// Notes that a file is deleted. Returns the names under which the kernel may cache it, or `None` if it was not told of the file.
    pub(super) fn orphan(&mut self, node: NodeId) -> Option<Vec<(NodeId, Bytes)>> {
        let known = self.nodes.get_mut(&node)?;
        known.is_orphan = true;
        let Details::Names(own) = &known.details else { return None };
        Some(own.clone())
    }

    pub(super) fn orphans(&self) -> Vec<u64> {
        self.nodes.iter().filter(|(_, known)| known.is_orphan).map(|(node, _)| node.0).collect()
    }

    /// An orphan to which the kernel referred under an earlier process.
    pub(super) fn adopt_orphan(&mut self, node: NodeId) {
        let known = self.enter(node, &Attributes { mode: libc::S_IFREG, ..Attributes::default() }, false);
        (known.is_orphan, known.told.is_doubtful) = (true, true);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROOT: NodeId = NodeId::ROOT;
    const FILES: [NodeId; 2] = [NodeId(5), NodeId(6)];

    fn file(uid: u32) -> Attributes {
        Attributes { mode: libc::S_IFREG, uid, ..Attributes::default() }
    }

    fn names(nodes: &mut Nodes) -> [Vec<Bytes>; 2] {
        FILES.map(|node| nodes.orphan(node).into_iter().flatten().map(|(_, name)| name).collect())
    }

    #[test]
    fn a_name_belongs_only_to_the_file_to_which_it_leads_now() {
        let mut nodes = Nodes::default();
        nodes.track_names();
        for (node, name) in FILES.into_iter().zip([b"a", b"b"]) {
            nodes.look_up(node, &file(0));
            nodes.bind(ROOT, name, Some(node));
        }
        nodes.rename((ROOT, b"a"), (ROOT, b"b"), true);
        assert_eq!(names(&mut nodes), [["b"], ["a"]]);
        nodes.rename((ROOT, b"a"), (ROOT, b"b"), false);
        assert_eq!(names(&mut nodes), [&[][..], &["b"]]);
        nodes.forget(FILES[1], 1);
        assert_eq!((nodes.orphan(FILES[1]), nodes.names.unwrap().len()), (None, 0));
    }

    #[test]
    fn a_late_forget_leaves_a_node_that_was_looked_up_again() {
        let mut nodes = Nodes::default();
        (0..3).for_each(|_| nodes.look_up(FILES[0], &file(0)));
        nodes.forget(FILES[0], 2);
        assert!(nodes.told(FILES[0]).is_some());
        nodes.forget(FILES[0], 9);
        assert!(nodes.told(FILES[0]).is_none());
    }

    #[test]
    fn an_owner_is_doubtful_from_a_foreign_change_until_an_own_one() {
        let mut nodes = Nodes::default();
        let doubts = [(1, false), (2, true), (3, false), (3, false), (3, true)].map(|(uid, follows_chown)| {
            nodes.tell(FILES[0], &file(uid), follows_chown);
            nodes.told(FILES[0]).unwrap().is_doubtful
        });
        assert_eq!(doubts, [false, false, true, true, false]);
    }
}
