//! Asynchronous directory operations: each client changes a small tree, syncs now and then, and looks at the trees of all.
//! It removes trees that others have finished.

mod files;

use bytes::Bytes;
use holdfast_client::{Attributes, Error, NewNode, NodeKind, RenameMode, SetAttributes, SetTime};
use holdfast_common::{AclKind, InodeId, Owner};
use holdfast_proto::meta::Code;

use self::files::{DRAFT, Files, SOURCE};
use super::{Desk, RETRY_PAUSE, is_barred};
use crate::kernel::{Place, session_of};
use crate::scenario::Feature;
use crate::truth::trees::{Owners, Tree, owners_in};

const CHANGES_MAX: u64 = 120;
const CHANGE_PAUSE_MS: u64 = 80;
/// Long enough for a directory to become its writer's alone again.
const LOOK_PAUSE_MS: u64 = 3_000;
const MODES: [u32; 4] = [0o644, 0o2755, 0o6710, 0o2600];

/// Runs until the programs are to stop.
pub(crate) async fn work_on_trees(mut desk: Desk) {
    let mut looker = Desk { random: desk.random.fork(), ..desk.clone() };
    let looking = async {
        while looker.goes_on() {
            looker.pause(LOOK_PAUSE_MS).await;
            let numbers: Vec<u32> = looker.truth().trees.live.keys().copied().collect();
            for number in numbers {
                look(&mut looker, number).await;
            }
        }
    };
    tokio::join!(biased; looking, work(&mut desk));
}

async fn work(desk: &mut Desk) {
    while desk.goes_on() {
        let number = desk.truth().sharing.number();
        if let Err(error) = change_tree(desk, number).await {
            let is_wrong =
                matches!(error, Error::Refused { code, .. } if ![Code::NoSpace, Code::Quota].contains(&code));
            let truth = desk.truth();
            let is_ruled_out = is_barred(&error) && truth.demands.features.has(Feature::Modes);
            assert!(
                !is_wrong || is_ruled_out || !truth.trees.live.contains_key(&number) || !truth.is_coherent(),
                "a valid change fails: {error}"
            );
        }
        desk.truth().trees.live.remove(&number);
        let earlier = desk.truth().trees.finished.replace(number);
        if let Some(earlier) = earlier {
            // A change of its owner that has timed out may still arrive, and leave a directory that is not empty.
            let _ = remove_tree(desk, earlier).await;
        }
        desk.pause(CHANGE_PAUSE_MS).await;
    }
    while files::settle(desk).await != Ok(true) {
        desk.runtime.sleep(RETRY_PAUSE).await;
    }
}

async fn change_tree(desk: &mut Desk, number: u32) -> Result<(), Error> {
    let (fs, session, owner) = (desk.fs.clone(), session_of(&desk.fs), Owner { uid: 0, gid: 9 });
    let top =
        fs.create_node(InodeId::ROOT, number.to_string().as_bytes(), NewNode::Directory, 0o755, owner).await?.inode;
    let below = fs.create_node(top, b"below", NewNode::Directory, 0o2755, owner).await?.inode;
    if desk.random.chance(50) {
        let acl = acl_of(&[(1, 7), (2, 6), (4, 5), (16, 7), (32, 1)]);
        fs.set_acl(below, AclKind::Default, acl, false, None).await?;
    }
    let mut files = Files::new(desk, top, number).await?;
    let tree = Tree::new([top, below], &desk.features().shared_names(), session);
    let (places, mut owners) = (tree.places.clone(), Owners::new());
    if desk.truth().names.has_session(session) {
        desk.truth().trees.live.insert(number, tree);
    }
    for _ in 0..desk.random.below(CHANGES_MAX) {
        let [place, other] = [(); 2].map(|()| &places[desk.random.index(places.len())]);
        let change = choose(desk, &mut files, &mut owners, place, other).await?;
        desk.truth().trees.live.entry(number).and_modify(|tree| tree.states.push(owners.clone()));
        make(desk, &mut files, change, place, other).await?;
        desk.truth().trees.live.entry(number).and_modify(|tree| tree.returned += 1);
        if session == 0 || session != session_of(&fs) || !desk.goes_on() {
            break;
        }
        desk.pause(CHANGE_PAUSE_MS).await;
        look(desk, number).await;
        if desk.random.chance(5) {
            sync(desk, &places, &owners).await?;
        }
    }
    Ok(())
}

/// As `rm -r`, whose walk prefetches directories and the right to defer their changes. After a sync, the tree is gone.
async fn remove_tree(desk: &Desk, number: u32) -> Result<(), Error> {
    let (fs, name, losses) = (&desk.fs, Bytes::from(number.to_string()), desk.lost_sessions());
    let top = fs.lookup(InodeId::ROOT, &name).await?.inode;
    // Each name with its directory, and with its inode if that has to be listed first.
    let mut stack = vec![(InodeId::ROOT, name.clone(), NodeKind::Directory, Some(top))];
    while let Some((parent, name, kind, unlisted)) = stack.pop() {
        match (kind, unlisted) {
            (NodeKind::Directory, Some(directory)) => {
                stack.push((parent, name, kind, None));
                let entries = fs.read_directory(directory, 0, 100, false).await?.entries;
                stack.extend(entries.into_iter().rev().map(|it| (directory, it.name, it.kind, Some(it.inode))));
            }
            (NodeKind::Directory, None) => fs.remove_directory(parent, &name).await?,
            (NodeKind::Symlink, Some(link)) => {
                assert_eq!(fs.read_link(link).await?, "target");
                fs.unlink(parent, &name).await?;
            }
            _ => fs.unlink(parent, &name).await?,
        }
    }
    fs.sync_directory(InodeId::ROOT).await?;
    let is_intact = losses == desk.lost_sessions();
    let truth = desk.truth();
    let is_gone = truth.log.table().lookup(InodeId::ROOT, &name).is_err();
    assert!(is_gone || !is_intact || !truth.is_coherent(), "a removed tree is still there after a sync");
    Ok(())
}

enum Change {
    Create(u32),
    /// Gives the draft this name, by a link or else by a rename over another file.
    Publish {
        links: bool,
    },
    Overwrite(InodeId, u32),
    Chown(InodeId, u32),
    Chmod(InodeId),
    Link(InodeId),
    Rename,
    Remove(NodeKind),
}

async fn find(desk: &Desk, place: &Place) -> Result<Option<Attributes>, Error> {
    match desk.fs.lookup(place.0, &place.1).await {
        Err(Error::Refused { code: Code::NotFound, .. }) => Ok(None),
        found => found.map(Some),
    }
}

/// Chooses a change that must succeed, and applies it to the model.
async fn choose(
    desk: &mut Desk,
    files: &mut Files,
    owners: &mut Owners,
    place: &Place,
    other: &Place,
) -> Result<Change, Error> {
    let (target, uid) = (find(desk, other).await?, desk.truth().sharing.number());
    let found = find(desk, place).await?;
    if found.is_none_or(|it| it.kind == NodeKind::File) && desk.random.chance(35) {
        owners.insert(place.clone(), files.draft(desk).await?);
        return Ok(Change::Publish { links: found.is_none() });
    }
    let Some(found) = found else {
        owners.insert(place.clone(), uid);
        return Ok(Change::Create(uid));
    };
    let is_directory = |found: Attributes| found.kind == NodeKind::Directory;
    Ok(match desk.random.below(10) {
        0 if target.is_none() && !is_directory(found) => {
            owners.insert(other.clone(), found.uid);
            Change::Link(found.inode)
        }
        1 if found.kind != NodeKind::Symlink => Change::Chmod(found.inode),
        2..6 if target.is_none_or(|it| it.inode != found.inode && is_directory(it) == is_directory(found)) => {
            owners.remove(place);
            owners.insert(other.clone(), found.uid);
            Change::Rename
        }
        8 if found.kind == NodeKind::File => Change::Overwrite(found.inode, found.uid),
        6..8 => {
            owners.remove(place);
            Change::Remove(found.kind)
        }
        _ => {
            owners.values_mut().filter(|owner| **owner == found.uid).for_each(|owner| *owner = uid);
            desk.truth().trees.replaced.insert(uid, found.uid);
            Change::Chown(found.inode, uid)
        }
    })
}

async fn make(
    desk: &mut Desk,
    files: &mut Files,
    change: Change,
    (parent, name): &Place,
    other: &Place,
) -> Result<(), Error> {
    let (mode, kills) = (MODES[desk.random.index(MODES.len())], desk.random.chance(50));
    match change {
        Change::Create(uid) => create(desk, files, (*parent, name), mode, Owner { uid, gid: 1 }).await,
        Change::Publish { links } => files.publish(desk, (*parent, name), links).await,
        Change::Overwrite(inode, uid) => files.overwrite(desk, inode, uid).await,
        Change::Chown(inode, uid) => {
            let [atime, mtime] =
                [(); 2].map(|()| [None, Some(SetTime::Now), Some(SetTime::At(7))][desk.random.index(3)]);
            let (uid, mode) = (Some(uid), desk.random.chance(50).then_some(mode));
            let set = SetAttributes { uid, mode, atime, mtime, kill_suid_sgid: kills, ..SetAttributes::default() };
            desk.fs.set_attributes(inode, set).await.map(drop)
        }
        Change::Chmod(inode) => {
            desk.fs.set_acl(inode, AclKind::Access, acl_of(&[(1, 7), (4, 5), (32, 1)]), kills, None).await
        }
        Change::Link(inode) => desk.fs.link(inode, other.0, &other.1).await.map(drop),
        Change::Rename => desk.fs.rename(*parent, name, other.0, &other.1, RenameMode::Replace).await,
        Change::Remove(NodeKind::Directory) => desk.fs.remove_directory(*parent, name).await,
        Change::Remove(_) => desk.fs.unlink(*parent, name).await,
    }
}

/// From tags and permission bits.
fn acl_of(entries: &[(u8, u8)]) -> Bytes {
    [2, 0, 0, 0].into_iter().chain(entries.iter().flat_map(|&(tag, bits)| [tag, 0, bits, 0, 0, 0, 0, 0])).collect()
}

async fn create(
    desk: &mut Desk,
    files: &Files,
    (parent, name): (InodeId, &[u8]),
    mode: u32,
    owner: Owner,
) -> Result<(), Error> {
    let nodes = [NewNode::Directory, NewNode::Symlink("target".into()), NewNode::CharDevice(5), NewNode::File];
    if let Some(node) = nodes.get(desk.random.index(nodes.len() + 2)) {
        return desk.fs.create_node(parent, name, node.clone(), mode, owner).await.map(drop);
    }
    files.create_synced(desk, (parent, name), mode, owner).await
}

/// After a sync the table has every change, with exactly the attributes and cookies that the mount has shown.
async fn sync(desk: &Desk, places: &[Place], owners: &Owners) -> Result<(), Error> {
    let mut shown = Vec::new();
    for (directory, _) in [&places[0], &places[places.len() - 1]] {
        for entry in desk.fs.read_directory(*directory, 0, 100, false).await?.entries {
            // Their data may be unflushed.
            if ![DRAFT, SOURCE].contains(&&entry.name[..]) {
                let acl = desk.fs.get_xattr(entry.inode, AclKind::Access.xattr()).await;
                let acl =
                    acl.map(Some).or_else(|error| (error.errno() == libc::ENODATA).then_some(None).ok_or(error))?;
                shown.push((*directory, entry.cookie, desk.fs.get_attributes(entry.inode).await?, acl));
            }
        }
    }
    desk.fs.sync_directory(places[0].0).await?;
    let may_lack_data = files::may_link_without_data(desk);
    let truth = desk.truth();
    if !truth.is_coherent() {
        return Ok(());
    }
    assert_eq!(owners_in(truth.log.table(), places), *owners, "synced changes are missing");
    let keeps_times = !truth.expiry.has_redated;
    for (directory, cookie, it, acl) in shown {
        assert_eq!(
            acl,
            truth.log.table().get_xattr(it.inode, AclKind::Access.xattr()).ok(),
            "another ACL was predicted"
        );
        let entry =
            truth.log.table().read_directory(directory, cookie - 1, 1, true).expect("it is there").entries.remove(0);
        let mut attr = entry.attr.unwrap_or_default();
        if may_lack_data && attr.size_bytes == 0 && it.size_bytes > 0 {
            (attr.size_bytes, attr.mtime_ns) = (it.size_bytes, it.mtime_ns);
        }
        assert_eq!(
            (
                [cookie, it.inode.0, it.size_bytes],
                [it.mode, it.nlink, it.uid, it.gid, it.rdev, it.flags.bits()],
                keeps_times.then_some([it.atime_ns, it.mtime_ns, it.ctime_ns, it.btime_ns])
            ),
            (
                [entry.cookie, attr.inode, attr.size_bytes],
                [attr.mode, attr.nlink, attr.uid, attr.gid, attr.rdev, attr.flags],
                keeps_times.then_some([attr.atime_ns, attr.mtime_ns, attr.ctime_ns, attr.btime_ns])
            ),
            "the mount has predicted other attributes"
        );
    }
    Ok(())
}

/// A lookup on any mount sees every change that has returned, unless that was lost with its session.
async fn look(desk: &mut Desk, number: u32) -> Option<()> {
    let (places, returned, session) =
        desk.truth().trees.live.get(&number).map(|tree| (tree.places.clone(), tree.returned, tree.session))?;
    let stalled_at = desk.truth().sharing.stalled_at(session);
    let place = &places[desk.random.index(places.len())];
    let seen = find(desk, place).await.ok()?.map(|found| found.uid);
    let mut truth = desk.truth();
    let tree = truth.trees.live.get(&number).filter(|_| truth.is_coherent())?;
    let states = tree.states[returned..].to_vec();
    let was_stalled = truth.sharing.stalled_at(session) != stalled_at;
    // As in stat(2), the attributes may be from after the name was resolved. The name must be current even if the session is
    // suspended or stalled, but its inode then has the committed owner.
    let is_seen = states
        .iter()
        .map(|state| state.get(place).copied())
        .any(|owner| truth.trees.descends(seen, owner) || (was_stalled && truth.trees.descends(owner, seen)));
    assert!(
        is_seen || truth.passes_over(session),
        "client {}: a change that has returned is not seen: {place:?} has {seen:?} in {states:?}",
        desk.client
    );
    Some(())
}
