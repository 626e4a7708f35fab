//! Space that returns by itself, and followers that are short of it.

use super::full::{Site, Trio, fill_up, put};
use super::*;

fn snapshot_bytes(site: &Site, suffix: &str) -> usize {
    let names = site.disk.root().directory("snapshots").unwrap().list().unwrap();
    names.iter().filter(|it| it.ends_with(suffix)).map(|it| site.disk.bytes(&format!("snapshots/{it}")).len()).sum()
}

/// Other programs fill the disk up to this much.
fn leave_free(site: &Site, free_bytes: u64) {
    site.disk.set_capacity(site.disk.allocated_bytes() + free_bytes);
}

fn pass(site: &mut Site, ticks: usize) {
    (0..ticks).for_each(|_| drop(site.tick(1)));
}

#[test]
fn deleting_a_part_makes_a_full_disk_usable_and_shrinks_the_reserve() {
    let mut site = Site::new(1, 2 << 20, &[NodeId(1)]);
    let mut full = 0;
    // Until the log has nothing more to give.
    for _ in 0..5 {
        pass(&mut site, 10);
        full = fill_up(&mut site);
    }
    let reserve_bytes = snapshot_bytes(&site, "reserve");
    (0..full / 10).for_each(|_| drop(site.propose(b"-").unwrap()));
    pass(&mut site, 5);
    assert!(snapshot_bytes(&site, "reserve") < reserve_bytes);
    site.propose(&put()).unwrap();
}

#[test]
fn what_was_deleted_before_a_restart_or_before_the_disk_filled_is_freed_once() {
    for restarts in [false, true] {
        let mut site = Site::new(1, 64 << 20, &[NodeId(1)]);
        [put(), b"-".to_vec()].iter().for_each(|it| (0..200).for_each(|_| drop(site.propose(it).unwrap())));
        assert!(snapshot_bytes(&site, ".snap") > 200 << 10);
        leave_free(&site, 0);
        if restarts {
            site.restart();
        }
        pass(&mut site, 10);
        assert!(snapshot_bytes(&site, ".snap") < 1 << 10 && snapshot_bytes(&site, "reserve") <= 16 << 10);
        site.propose(&put()).unwrap();
        leave_free(&site, 0);
        pass(&mut site, 10);
        let operations = site.disk.operations();
        pass(&mut site, 100);
        assert_eq!(site.disk.operations(), operations, "a full disk with nothing to free is left alone");
    }
}

/// A group, its leader and one of its followers.
struct Scene {
    trio: Trio,
    leader: usize,
    follower: usize,
}

impl Scene {
    fn with_boxes(count: usize) -> Self {
        let (trio, leader) = Trio::elected();
        let mut scene = Self { trio, leader, follower: (leader + 1) % 3 };
        scene.repeat(count, &[&put()]);
        scene
    }

    fn repeat(&mut self, rounds: usize, commands: &[&[u8]]) {
        for _ in 0..rounds {
            commands.iter().for_each(|command| _ = self.trio.sites[self.leader].ask(command));
            self.trio.round();
        }
    }

    /// The follower misses so much that it needs a snapshot.
    fn miss(&mut self, rounds: usize, commands: &[&[u8]]) {
        self.trio.down = Some(self.follower);
        self.repeat(rounds, commands);
        // Few entries follow the snapshot: one append could fill several of these small segments.
        let written_count = |scene: &Self| scene.trio.sites[scene.leader].node.log_health().checkpoints_count;
        let before = written_count(self);
        assert!((0..1000).any(|_| {
            self.repeat(1, commands);
            written_count(self) > before
        }));
        (self.trio.down, self.trio.transfers) = (None, [0; 2]);
    }

    fn follower(&mut self) -> &mut Site {
        &mut self.trio.sites[self.follower]
    }

    fn has_caught_up(&self) -> bool {
        let applied = |place: usize| self.trio.sites[place].node.status(GROUP).unwrap().applied;
        applied(self.follower) == applied(self.leader)
    }

    fn shortage(&mut self) -> String {
        self.follower().node.log_health().shortage.unwrap_or_default()
    }

    fn is_cramped(&mut self) -> bool {
        self.follower().node.status(GROUP).unwrap().is_cramped
    }
}

#[test]
fn a_follower_receives_a_snapshot_in_the_place_of_its_reserve() {
    let mut scene = Scene::with_boxes(200);
    scene.miss(200, &[&put(), b"-"]);
    leave_free(scene.follower(), 40 << 10);
    scene.repeat(30, &[]);
    assert_eq!((scene.trio.transfers, scene.follower().node.waits_to_write()), ([1, 0], false));
    assert!(scene.has_caught_up());
}

#[test]
fn a_follower_without_room_says_so_is_asked_rarely_and_catches_up_when_there_is_room() {
    let mut scene = Scene::with_boxes(20);
    scene.miss(400, &[&put()]);
    leave_free(scene.follower(), 64 << 10);
    scene.repeat(600, &[]);
    assert!(matches!(scene.trio.transfers, [0, 6..=20]), "{:?}", scene.trio.transfers);
    assert!(scene.shortage().contains("cannot catch up"), "{}", scene.shortage());
    assert!(!scene.is_cramped(), "a new replica would not fit either");
    scene.follower().disk.set_capacity(64 << 20);
    scene.repeat(80, &[]);
    assert!(scene.has_caught_up() && scene.shortage().is_empty());
}

#[test]
fn a_follower_that_has_room_for_one_snapshot_only_asks_to_be_replaced() {
    let mut scene = Scene::with_boxes(200);
    scene.miss(200, &[&put(), b"-"]);
    // Other programs have taken the reserve's space too.
    let site = scene.follower();
    let snapshots = site.disk.root().directory("snapshots").unwrap();
    snapshots.remove("reserve").and_then(|()| snapshots.sync_names()).unwrap();
    leave_free(site, 128 << 10);
    site.restart();
    scene.repeat(20, &[]);
    assert!(!scene.is_cramped(), "not at the first refusal");
    scene.repeat(300, &[]);
    assert!(scene.is_cramped() && !scene.has_caught_up());
}

#[test]
fn a_follower_that_the_state_outgrew_catches_up_after_deletes() {
    let mut scene = Scene::with_boxes(0);
    scene.follower().disk.set_capacity(640 << 10);
    scene.repeat(600, &[&put()]);
    assert!(!scene.has_caught_up() && !scene.shortage().is_empty());
    assert!(!scene.follower().node.waits_to_write(), "its other groups go on");
    scene.repeat(60, &[&b"-"[..]; 10]);
    scene.repeat(200, &[]);
    assert!(scene.has_caught_up() && scene.follower().boxes() == 0, "{}", scene.shortage());
    assert_eq!(
        scene.follower().node.log_health(),
        LogHealth { checkpoints_count: scene.follower().node.log_health().checkpoints_count, ..LogHealth::default() }
    );
}

#[test]
fn a_follower_whose_log_is_full_asks_for_the_smaller_snapshot() {
    let mut scene = Scene::with_boxes(0);
    scene.follower().disk.set_capacity(640 << 10);
    let is_full = (0..600).any(|_| {
        scene.repeat(1, &[&put()]);
        scene.shortage().contains("cannot follow")
    });
    assert!(is_full, "{}", scene.shortage());
    // Too little for the leader to drop the entries that the follower lacks.
    let count = scene.trio.sites[scene.leader].boxes();
    scene.repeat(1, &vec![&b"-"[..]; count]);
    scene.repeat(200, &[]);
    assert!(scene.has_caught_up(), "{}", scene.shortage());
    assert_eq!(scene.trio.transfers[0], 1);
}
