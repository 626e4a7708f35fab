//! `holdfast info`: where the bytes of a mounted file lie, as the volume's table has it.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::{File, Metadata};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use anyhow::{Context as _, Result, anyhow};
use holdfast_proto::control::{Node, Volume};
use holdfast_proto::meta::{Attr, BlockGroup, ChunkRecord, Extent, GroupSlot};
use serde_json::{Value, json};

use crate::admin::{cluster_of, connect, volume_of};
use crate::args::InfoArgs;
use crate::chunks::stored_bytes;
use crate::mountinfo;
use crate::output;
use crate::table::Table;

/// A volume that is mounted here.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Source {
    volmgr: String,
    volume: String,
}

/// A volume that was asked for: many paths are of one.
struct Known {
    volume: Volume,
    nodes: Vec<Node>,
    table: Table,
}

/// A file as the table has it.
struct Layout<'a> {
    path: &'a Path,
    volume: &'a Volume,
    nodes: &'a [Node],
    groups: &'a BTreeMap<u64, BlockGroup>,
    attr: Attr,
    extents: Vec<Extent>,
    chunks: BTreeMap<u64, ChunkRecord>,
}

/// Runs the command.
pub(crate) async fn run(args: InfoArgs) -> Result<()> {
    let (mut answers, mut volumes) = (Vec::new(), BTreeMap::new());
    for path in &args.paths {
        let found = path.symlink_metadata().with_context(|| path.display().to_string())?;
        let mounts = holdfast_client_fuse::mounted_volumes().context("cannot list mounts")?;
        let source = source_of(&mounts, found.dev())
            .ok_or_else(|| anyhow!("{} is on no volume of Holdfast that is mounted here", path.display()))?;
        let known = match volumes.entry(source) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(place) => {
                let known = Known::ask(place.key()).await?;
                place.insert(known)
            }
        };
        let layout = known.look_up(path, &found).await?;
        if args.json {
            answers.push(json_of(&layout));
        } else {
            print!("{}", text_of(&layout));
        }
    }
    if args.json {
        println!("{}", Value::from(answers));
    }
    Ok(())
}

impl Known {
    async fn ask(source: &Source) -> Result<Self> {
        let mut admin = connect(&source.volmgr).await?;
        let volume = volume_of(&mut admin, &source.volume).await?;
        let cluster = cluster_of(&mut admin).await?;
        let table = Table::of(&volume)?;
        Ok(Self { volume, nodes: cluster.nodes, table })
    }

    async fn look_up<'a>(&'a mut self, path: &'a Path, found: &Metadata) -> Result<Layout<'a>> {
        if found.is_file() {
            // Unflushed data is in no table. Without the right to open the file its flush is not waited for.
            let _ = File::open(path).and_then(|file| file.sync_all());
        }
        let attr = self.table.attributes(found.ino()).await?;
        let (extents, chunks) = if found.is_file() { self.table.map(&attr).await? } else { Default::default() };
        let groups = self.table.groups().await?;
        Ok(Layout { path, volume: &self.volume, nodes: &self.nodes, groups, attr, extents, chunks })
    }
}

/// The volume that a device number stands for.
fn source_of(mounts: &[holdfast_client_fuse::MountEntry], device: u64) -> Option<Source> {
    let device = format!("{}:{}", nix::sys::stat::major(device), nix::sys::stat::minor(device));
    let mount = mounts.iter().find(|mount| mount.device.to_string() == device)?;
    let (volmgr, volume, _) = mountinfo::parts_of(mount.source.to_str()?)?;
    Some(Source { volmgr: volmgr.to_owned(), volume: volume.to_owned() })
}

/// Slots of a chunk's shards, in their order.
fn shards_of(layout: &Layout<'_>, chunk: &ChunkRecord) -> Vec<GroupSlot> {
    let group = layout.groups.get(&chunk.group);
    let slot = |slot: &u8| group.and_then(|group| group.slots.get(usize::from(*slot))).copied().unwrap_or_default();
    chunk.slots.iter().map(slot).collect()
}

fn address_of<'a>(layout: &Layout<'a>, node: u64) -> &'a str {
    layout.nodes.iter().find(|known| known.node == node).map_or("", |known| &known.address)
}

fn json_of(layout: &Layout<'_>) -> Value {
    let shard = |slot: GroupSlot| match slot.disk {
        0 => Value::Null,
        disk => json!({ "disk": disk, "node": slot.node, "address": address_of(layout, slot.node) }),
    };
    let chunk = |chunk: &ChunkRecord| {
        json!({
            "id": chunk.chunk,
            "block_group": chunk.group,
            "length_bytes": chunk.length_bytes,
            "is_inline": chunk.inline.is_some(),
            "data_shards": chunk.data_shards,
            "parity_shards": chunk.parity_shards,
            "shard_bytes": chunk.shard_length_bytes,
            "shards": shards_of(layout, chunk).into_iter().map(shard).collect::<Vec<_>>(),
        })
    };
    let extent = |extent: &Extent| {
        json!({
            "offset": extent.file_offset,
            "length_bytes": extent.length_bytes,
            "chunk": extent.chunk,
            "chunk_offset": extent.chunk_offset,
        })
    };
    json!({
        "path": layout.path.display().to_string(),
        "volume": layout.volume.name,
        "inode": layout.attr.inode,
        "size_bytes": layout.attr.size_bytes,
        "mapped_bytes": layout.attr.mapped_bytes,
        "extents": layout.extents.iter().map(extent).collect::<Vec<_>>(),
        "chunks": layout.chunks.values().map(chunk).collect::<Vec<_>>(),
    })
}

fn text_of(layout: &Layout<'_>) -> String {
    let Layout { path, volume, attr, extents, chunks, .. } = layout;
    let head = format!("{}: inode {} of volume '{}'", path.display(), attr.inode, volume.name);
    if extents.is_empty() {
        return format!("{head}, without data of its own\n");
    }
    let stored = output::show_size(chunks.values().map(stored_bytes).sum());
    let size = output::show_size(attr.size_bytes);
    let mut rows = vec![["OFFSET", "LENGTH", "CHUNK", "SHARDS", "ON DISKS"].map(str::to_owned).to_vec()];
    for extent in extents {
        let Some(chunk) = chunks.get(&extent.chunk) else { continue };
        let disk = |slot: &GroupSlot| if slot.disk == 0 { "-".to_owned() } else { slot.disk.to_string() };
        rows.push(vec![
            extent.file_offset.to_string(),
            output::show_size(extent.length_bytes),
            chunk.chunk.to_string(),
            chunk.inline.as_ref().map_or(format!("{}+{}", chunk.data_shards, chunk.parity_shards), |_| "inline".into()),
            shards_of(layout, chunk).iter().map(disk).collect::<Vec<_>>().join(" "),
        ]);
    }
    format!("{head}, {size}; its chunks take {stored} on the disks\n\n{}\n{}", output::table(&rows), disks_of(layout))
}

/// The disks that have shards of a file, with their datanodes.
fn disks_of(layout: &Layout<'_>) -> String {
    let mut slots: Vec<GroupSlot> = layout.chunks.values().flat_map(|chunk| shards_of(layout, chunk)).collect();
    slots.retain(|slot| slot.disk != 0);
    slots.sort_by_key(|slot| slot.disk);
    slots.dedup_by_key(|slot| slot.disk);
    let mut rows = vec![["DISK", "DATANODE", "ADDRESS"].map(str::to_owned).to_vec()];
    let row =
        |slot: GroupSlot| vec![slot.disk.to_string(), slot.node.to_string(), address_of(layout, slot.node).to_owned()];
    rows.extend(slots.into_iter().map(row));
    output::table(&rows)
}
