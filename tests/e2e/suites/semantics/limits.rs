//! Takes each row of `docs/reference/limits.md` to its limit and one step beyond, with snapshots, the trash, quotas and the change
//! feed on. The step beyond must be refused with the documented error, and the cluster must stay healthy.

mod cluster;
mod connections;
mod files;
mod rows;
mod security;
mod volumes;

use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use holdfast_tests::health::wait_until_well;
use holdfast_tests::variables::short_or_long;
use holdfast_tests::{Claim, Cluster, Mounted};
use tokio::runtime::Runtime;

use crate::site::Site;

/// Calls at once. They exceed the changes that one mount may have in flight, so some wait.
const CALLERS: usize = 300;

pub(crate) fn claims() -> Vec<Claim> {
    let short = [rows::CLAIMS, files::CLAIMS, volumes::CLAIMS, cluster::CLAIMS, security::CLAIMS, connections::CLAIMS];
    let long = [
        files::LONG_CLAIMS,
        volumes::LONG_CLAIMS,
        cluster::LONG_CLAIMS,
        security::LONG_CLAIMS,
        connections::LONG_CLAIMS,
    ];
    [short.concat(), short_or_long(Vec::new(), long.concat())].concat()
}

/// A new volume with the trash, the feed, quotas of every kind, and a snapshot that has the directory `d`. In the site's directory,
/// `a` leads to a plain mount of it and `b` to one with asyncdirs.
struct Volume<'a> {
    cluster: &'a Cluster,
    name: &'a str,
    site: Site,
    mounts: Vec<Mounted>,
}

impl std::ops::Deref for Volume<'_> {
    type Target = Site;

    fn deref(&self) -> &Site {
        &self.site
    }
}

impl<'a> Volume<'a> {
    const QUOTAS: usize = 3;

    fn new(cluster: &'a Cluster, name: &'a str) -> Self {
        let site = Site::of(cluster);
        site.ok(&format!("holdfast volume create {name} --code 2+1 --quota 100G --trash 1d --change-feed on"));
        let mounts = [("a", "defaults"), ("b", "asyncdirs")].map(|(link, options)| {
            let mounted = cluster.mount_with(name, &["-o", options]);
            symlink(mounted.point(), site.path().join(link)).unwrap();
            mounted
        });
        site.ok(&format!(
            "mkdir a/d
            for account in {name}/d '{name} --user 0' '{name} --group 0'; do holdfast quota set $account --size 50G; done
            holdfast watch {name} --once --json | jq -r .cursor > cursor
            holdfast snapshot create {name} first"
        ));
        Self { cluster, name, site, mounts: mounts.into() }
    }

    fn join(&self, path: &str) -> PathBuf {
        self.path().join(path)
    }

    /// Takes the content of `d` through a snapshot, the trash and the feed.
    fn remove_all(self) {
        let name = self.name;
        self.ok(&format!(
            "holdfast snapshot create {name} last
            holdfast snapshot diff {name} first last > /dev/null
            find a/d -mindepth 1 -delete
            holdfast trash list {name} > /dev/null
            holdfast watch {name} --once --cursor $(cat cursor) > /dev/null
            holdfast snapshot delete {name} first --yes"
        ));
        self.finish();
    }

    /// The volume must still accept changes, and be consistent.
    fn finish(mut self) {
        self.ok(&format!("echo kept > a/after; sync a/after; grep -q kept b/after; holdfast fsck {}", self.name));
        self.mounts.drain(..).for_each(Mounted::unmount);
        expect_health(self.cluster);
    }
}

fn expect_health(cluster: &Cluster) {
    wait_until_well(|| cluster.admin(&["status", "--json"]));
    assert!(!cluster.said().contains("panicked"), "{}", cluster.said());
}

/// Makes `count` calls, each with its number.
fn call_many<F>(runtime: &Runtime, count: usize, call: impl Fn(usize) -> F + Send + Sync + 'static)
where
    F: Future<Output = ()> + Send,
{
    let (next, call) = (Arc::new(AtomicUsize::new(0)), Arc::new(call));
    let spawn = |_| {
        let (next, call) = (Arc::clone(&next), Arc::clone(&call));
        runtime.spawn(async move {
            while let Some(number) = Some(next.fetch_add(1, Ordering::Relaxed)).filter(|number| *number < count) {
                call(number).await;
            }
        })
    };
    let callers: Vec<_> = (0..CALLERS).map(spawn).collect();
    callers.into_iter().for_each(|caller| runtime.block_on(caller).unwrap());
}
