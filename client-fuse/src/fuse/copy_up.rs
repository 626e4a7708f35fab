//! Recognizes the chown with which an overlay ends a copy-up. It must keep suid, sgid and capabilities. Pure.
//!
//! The kernel asks to clear them at every change of the owner (`fuse_do_setattr`). But chown(2) first reads `security.capability`, with
//! the inode locked (`notify_change`), while an overlay sets the mode and then the owner with nothing in between (`ovl_set_attr`).

use bytes::Bytes;
use holdfast_client::SetAttributes;
use holdfast_common::mode::SUID_SGID;
use holdfast_fuse::NodeId;
use std::collections::HashMap;

/// The mode and capabilities that a thread has set on an inode since its capabilities were last read.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Privileges {
    thread: u32,
    has_mode: bool,
    pub(super) capabilities: Option<Bytes>,
}

#[derive(Debug, Default)]
pub(super) struct CopyUps(HashMap<NodeId, Privileges>);

impl CopyUps {
    pub(super) fn set_capabilities(&mut self, node: NodeId, thread: u32, value: Bytes) {
        self.0.insert(node, Privileges { thread, has_mode: false, capabilities: Some(value) });
    }

    /// The capabilities were read or removed, or the kernel has forgotten the inode.
    pub(super) fn cancel(&mut self, node: NodeId) {
        self.0.remove(&node);
    }

    /// Follows a change of attributes, and returns what it must keep if it ends a copy-up.
    pub(super) fn change(&mut self, node: NodeId, thread: u32, set: &SetAttributes) -> Option<Privileges> {
        let given = self.0.remove(&node).filter(|it| it.thread == thread);
        let kept = match *set {
            SetAttributes { uid: Some(_), gid: Some(_), mode: None, size_bytes: None, .. } => {
                return given.filter(|it| it.has_mode);
            }
            SetAttributes { uid: None, gid: None, mode: Some(mode), .. }
                if given.is_some() || mode & SUID_SGID != 0 =>
            {
                Privileges { thread, has_mode: true, ..given.unwrap_or_default() }
            }
            SetAttributes { uid: None, gid: None, mode: None, size_bytes: Some(_), .. } => {
                given.filter(|it| !it.has_mode)?
            }
            _ => return None,
        };
        self.0.insert(node, kept);
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: NodeId = NodeId(7);

    /// Whether the chown that follows these steps keeps the privileges, and if so the capabilities.
    fn keeps(steps: &str) -> Option<bool> {
        let (mut all, none) = (CopyUps::default(), SetAttributes::default());
        let chown = SetAttributes { uid: Some(1), gid: Some(1), ..none };
        for step in steps.split(' ') {
            match step {
                "setcap" => all.set_capabilities(FILE, 1, "x".into()),
                "getcap" => all.cancel(FILE),
                "size" => _ = all.change(FILE, 1, &SetAttributes { size_bytes: Some(9), ..none }),
                "755" => _ = all.change(FILE, 1, &SetAttributes { mode: Some(0o755), ..none }),
                "6755" => _ = all.change(FILE, 1, &SetAttributes { mode: Some(0o6755), ..none }),
                "other-6755" => _ = all.change(FILE, 2, &SetAttributes { mode: Some(0o6755), ..none }),
                _ => _ = all.change(FILE, 1, &chown),
            }
        }
        all.change(FILE, 1, &chown).map(|kept| kept.capabilities.is_some())
    }

    #[test]
    fn only_a_chown_right_after_the_mode_keeps_privileges() {
        assert_eq!(["size 6755", "setcap size 755"].map(keeps), [Some(false), Some(true)]);
        for steps in ["6755 getcap", "6755 chown", "other-6755", "setcap", "755", "6755 size", "setcap getcap 755"] {
            assert_eq!(keeps(steps), None, "{steps}");
        }
    }
}
