//! `holdfast info`: the layout of a mounted file: its extents, chunks and disks.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::{File, Metadata};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use anyhow::{Context as _, Result, anyhow};
use holdfast_admin::text::show_size;
use holdfast_admin::volume::stored_bytes;
use holdfast_admin::{Table, slots_of};
use holdfast_proto::control::{Node, Volume};
use holdfast_proto::meta::{Attr, BlockGroup, ChunkRecord, Extent, GroupSlot};
use serde_json::{Value, json};

use crate::admin::nonzero;
use crate::args::InfoArgs;
use crate::mountinfo::Source;
use crate::output::listing;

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
        let source = Source::of_device(found.dev())?
            .ok_or_else(|| anyhow!("{} is not on a mounted Holdfast volume", path.display()))?;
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
        let admin = crate::admin::connect(&source.volmgr).await?;
        let volume = admin.volume(&source.volume).await?;
        Ok(Self { nodes: admin.cluster().await?.nodes, table: Table::of(&admin, &volume)?, volume })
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
            "shards": slots_of(layout.groups, chunk).into_iter().map(shard).collect::<Vec<_>>(),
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
        return format!("{head}, no data\n");
    }
    let stored = show_size(chunks.values().map(stored_bytes).sum());
    let size = show_size(attr.size_bytes);
    let row = |extent: &Extent| {
        let chunk = chunks.get(&extent.chunk)?;
        let code = if chunk.inline.is_some() {
            "inline".into()
        } else {
            format!("{}+{}", chunk.data_shards, chunk.parity_shards)
        };
        let disks = slots_of(layout.groups, chunk).iter().map(|slot| nonzero(slot.disk)).collect::<Vec<_>>().join(" ");
        Some(vec![extent.file_offset.to_string(), show_size(extent.length_bytes), chunk.chunk.to_string(), code, disks])
    };
    let rows = listing(["OFFSET", "LENGTH", "CHUNK", "CODE", "DISKS"], extents.iter().filter_map(row));
    format!("{head}, {size}; its chunks use {stored} of disk space\n\n{rows}\n{}", disks_of(layout))
}

/// The disks that have shards of a file, with their datanodes.
fn disks_of(layout: &Layout<'_>) -> String {
    let slots = layout.chunks.values().flat_map(|chunk| slots_of(layout.groups, chunk));
    let disks: BTreeMap<u64, u64> = slots.filter(|slot| slot.disk != 0).map(|slot| (slot.disk, slot.node)).collect();
    let row = |(disk, node): (u64, u64)| vec![disk.to_string(), node.to_string(), address_of(layout, node).to_owned()];
    listing(["DISK", "DATANODE", "ADDRESS"], disks.into_iter().map(row))
}
