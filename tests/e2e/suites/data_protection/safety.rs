//! Volume modes, quotas, the trash, snapshots and the change feed, on a secure cluster.

mod access;
mod addresses;
mod feed;
mod rules;
mod snapshots;
mod trash;
mod walks;

use std::os::unix::fs::symlink;
use std::path::PathBuf;

use holdfast_tests::cluster::Mounted;
use holdfast_tests::{Claim, Room};

use crate::site::Site;

pub(crate) fn claims() -> Vec<Claim> {
    [rules::CLAIMS, trash::CLAIMS, snapshots::CLAIMS, feed::CLAIMS, access::CLAIMS, addresses::CLAIMS, walks::CLAIMS]
        .concat()
}

/// A new volume. In the site's directory, `a` leads to a plain mount of it and `b` to one with asyncdirs.
struct Volume {
    site: Site,
    mounts: Vec<Mounted>,
}

impl std::ops::Deref for Volume {
    type Target = Site;

    fn deref(&self) -> &Site {
        &self.site
    }
}

impl Volume {
    fn new(room: &mut Room, name: &str) -> Self {
        let mut volume = Self { site: Site::of(room.cluster()), mounts: Vec::new() };
        volume.ok(&format!("holdfast volume create {name} --code 2+1"));
        volume.mount(room, "a", name, "defaults");
        volume.mount(room, "b", name, "asyncdirs");
        volume
    }

    fn mount(&mut self, room: &mut Room, link: &str, source: &str, options: &str) {
        let admin = room.cluster().admin_credential().unwrap();
        let mounted = room.cluster().mount_with(source, &["-o", options, "--credential", admin.to_str().unwrap()]);
        symlink(mounted.point(), self.join(link)).unwrap();
        self.mounts.push(mounted);
    }

    fn join(&self, path: &str) -> PathBuf {
        self.path().join(path)
    }

    /// Fails if a mount has lost a write.
    fn unmount(&mut self) {
        self.mounts.drain(..).for_each(Mounted::unmount);
    }
}
