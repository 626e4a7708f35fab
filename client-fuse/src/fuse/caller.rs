//! The credentials of a calling thread, as /proc shows them.
//!
//! Requests carry no groups and no capabilities. Once ID-mapped mounts are allowed, most carry no ids either.

use crate::mountinfo;
use holdfast_common::mode::SUID_SGID;
use holdfast_fuse::Call;
use std::fs;

/// Capabilities by their numbers in capabilities(7).
#[derive(Clone, Copy)]
pub(super) enum Capability {
    Chown = 0,
    DacOverride = 1,
    DacReadSearch = 2,
    Fowner = 3,
    Fsetid = 4,
}

/// The caller's user and group, unless the request has none and its thread cannot be seen.
pub(super) fn ids(call: &Call) -> Option<(u32, u32)> {
    call.ids().or_else(|| Caller::of(call).map(|caller| (caller.uid, caller.gid)))
}

/// The caller's user alone, for which less is read than for [`ids`].
pub(super) fn uid(call: &Call) -> Option<u32> {
    call.ids().map(|(uid, _)| uid).or_else(|| uid_in(&fs::read(format!("/proc/{}/status", call.thread())).ok()?))
}

/// The user in a thread's `status` file.
pub(super) fn uid_in(status: &[u8]) -> Option<u32> {
    Some(Caller::parse(&String::from_utf8_lossy(status), None)?.uid)
}

/// Root is taken to have all capabilities.
pub(super) fn is_root(call: &Call) -> bool {
    ids(call).is_some_and(|(uid, _)| uid == 0)
}

/// Whether a file has suid or sgid, and the calling thread may not keep them while it changes the contents.
///
/// The kernel's flag is not enough: an overlay makes the change with the capabilities of whoever mounted it.
pub(super) fn must_clear_suid_sgid(call: &Call, mode: u32) -> bool {
    mode & SUID_SGID != 0 && Caller::of_thread(call).is_some_and(|it| !it.may_keep_suid_sgid())
}

/// Whether the caller is root and may keep suid and sgid. If its thread cannot be seen, only a request with the uid 0 may.
pub(super) fn is_root_that_keeps_suid_sgid(call: &Call) -> bool {
    match call.ids() {
        Some((uid, _)) => uid == 0 && !must_clear_suid_sgid(call, SUID_SGID),
        None => Caller::of_thread(call).is_some_and(|it| it.uid == 0 && it.may_keep_suid_sgid()),
    }
}

/// Whether the request may have come through an ID-mapped mount, so that the thread's ids may not be those on the volume.
pub(super) fn may_be_mapped(call: &Call) -> bool {
    call.ids().is_none() && mountinfo::has_mapped_volume(call.thread())
}

pub(super) struct Caller {
    pub(super) uid: u32,
    pub(super) gid: u32,
    /// Its supplementary groups.
    pub(super) groups: Vec<u32>,
    capabilities: u64,
    /// Of its user namespace, if that is not ours: first id there, first id here, and their count.
    uid_map: Option<Vec<[u64; 3]>>,
}

impl Caller {
    /// Nothing if the thread cannot be seen. The kernel's checks then stand.
    pub(super) fn of(call: &Call) -> Option<Self> {
        // An overlay and the kernel's NFS server ask under other credentials than their thread's.
        Self::of_thread(call).filter(|caller| call.ids().is_none_or(|(uid, _)| uid == caller.uid))
    }

    fn of_thread(call: &Call) -> Option<Self> {
        let read = |process: &str, file| {
            fs::read(format!("/proc/{process}/{file}")).ok().map(|text| String::from_utf8_lossy(&text).into_owned())
        };
        let thread = call.thread().to_string();
        let uid_map = read(&thread, "uid_map").filter(|map| Some(map) != read("self", "uid_map").as_ref());
        Self::parse(&read(&thread, "status")?, uid_map.as_deref())
    }

    fn parse(status: &str, uid_map: Option<&str>) -> Option<Self> {
        let words = |key| status.split('\n').find_map(|line| line.strip_prefix(key)).map(str::split_whitespace);
        let range = |line: &str| Vec::from_iter(line.split_whitespace().flat_map(str::parse)).try_into().ok();
        if words("Kthread:").is_some_and(|flag| flag.eq(["1"])) {
            return None;
        }
        Some(Self {
            // The last id is the one for file systems.
            uid: words("Uid:")?.last()?.parse().ok()?,
            gid: words("Gid:")?.last()?.parse().ok()?,
            groups: words("Groups:")?.flat_map(str::parse).collect(),
            capabilities: u64::from_str_radix(words("CapEff:")?.next()?, 16).ok()?,
            uid_map: uid_map.map(|map| map.lines().filter_map(range).collect()),
        })
    }

    /// Whether it has a capability in its own user namespace.
    pub(super) fn is_capable(&self, capability: Capability) -> bool {
        self.capabilities >> capability as u32 & 1 == 1
    }

    fn may_keep_suid_sgid(&self) -> bool {
        !self.is_contained() && self.is_capable(Capability::Fsetid)
    }

    /// A capability counts only for owners that its namespace knows: anybody can make a namespace and have all there.
    pub(super) fn has(&self, capability: Capability, owner: u32) -> bool {
        let is_capable = self.is_capable(capability);
        let Some(map) = &self.uid_map else { return is_capable };
        // A rootless container maps its maker alone. An overlay acts with that one's capabilities, whatever the thread has left.
        let rules = map.iter().any(|[there, here, count]| *here == u64::from(self.uid) && (*there == 0 || *count == 1));
        (is_capable || rules) && map.iter().any(|[_, here, count]| (*here..here + count).contains(&owner.into()))
    }

    /// Whether it is in a user namespace other than ours.
    pub(super) fn is_contained(&self) -> bool {
        self.uid_map.is_some()
    }

    /// Whether it is root in a user namespace other than ours.
    pub(super) fn is_container_root(&self) -> bool {
        self.uid_map.iter().flatten().any(|[there, here, _]| *there == 0 && *here == u64::from(self.uid))
    }

    /// Whether its ids tell its rights: root has the capabilities that override permissions, and others have none of them.
    pub(super) fn has_usual_capabilities(&self) -> bool {
        let overrides = [Capability::DacOverride, Capability::Fowner];
        self.uid_map.is_none()
            && overrides.into_iter().all(|capability| self.is_capable(capability) == (self.uid == 0))
            && (self.uid == 0 || !self.is_capable(Capability::DacReadSearch))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn caller(capabilities: &str, uid_map: Option<&str>) -> Caller {
        Caller::parse(
            &format!("Name:\tsh\nUid:\t5\t6\t7\t1000\nGid:\t1\t2\t3\t4\nGroups:\t4 24 \nCapEff:\t{capabilities}\n"),
            uid_map,
        )
        .unwrap()
    }

    #[test]
    fn each_capability_counts_for_itself() {
        let has = |caller: Caller| [Capability::Chown, Capability::Fowner].map(|it| caller.has(it, 33));
        assert_eq!(["0", "1", "8"].map(|set| has(caller(set, None))), [[false; 2], [true, false], [false, true]]);
    }

    #[test]
    fn root_of_a_namespace_rules_only_over_its_users() {
        let container = caller("0", Some("  0   1000  1\n  1 100000 65536\n"));
        let rules = [33, 100_000, 165_535, 165_536].map(|owner| container.has(Capability::Fowner, owner));
        assert_eq!(rules, [false, true, true, false]);
        let has = |map| caller("0", Some(map)).has(Capability::Fowner, 999);
        assert_eq!(["7 1000 1\n0 999 1", "0 900 200"].map(has), [true, false], "its maker, and a plain user of it");
        assert!(!caller("1ffffffffff", Some("")).has(Capability::Fowner, 33));
    }

    #[test]
    fn a_kernel_thread_has_no_credentials_of_its_own() {
        let status = |flag| format!("Uid:\t0\nGid:\t0\nGroups:\nKthread:\t{flag}\nCapEff:\t1\n");
        assert_eq!([0, 1].map(|flag| Caller::parse(&status(flag), None).is_some()), [true, false]);
    }
}
