//! `holdfast info`: the layout of a mounted file: its extents, chunks and disks.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::File;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow};
use clap::Args;
use holdfast_admin::text::show_size;
use holdfast_admin::volume::{compression_name, storage_of, stored_bytes};
use holdfast_admin::{Table, slots_of};
use holdfast_chunk::Frame;
use holdfast_client_fuse::source::Source;
use holdfast_proto::classes::Preference;
use holdfast_proto::control::{Node, Volume};
use holdfast_proto::meta::{Attr, BlockGroup, ChunkRecord, Extent, GroupSlot, Kind};
use holdfast_proto::storage::Compression;
use holdfast_proto::stores::object_key;
use serde_json::{Value, json};

use crate::common::admin::{AdminArgs, nonzero};
use crate::common::location::{full_address, volume_id};
use crate::common::output::{listing, row, show_time_ns};
use crate::common::place::look_up;
use crate::data::storage::Settings;
use crate::identity::MountIdentity;

const INFO_EXAMPLES: &str = "\
Examples:
  holdfast info /mnt/demo/film.mkv
  holdfast info :/demo/film.mkv    # needs no mount
  holdfast info --json /mnt/demo/* | jq '.[] | {path, disks: [.chunks[].shards[].disk] | unique}'";

#[derive(Args, Debug)]
#[command(after_help = INFO_EXAMPLES)]
pub(crate) struct InfoArgs {
    /// Paths on mounts, or [HOST]:/VOLUME/PATH; --json prints an array with one element for each
    #[arg(required = true, value_name = "PATH")]
    pub(crate) paths: Vec<PathBuf>,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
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
    used_ns: Option<i64>,
    extents: Vec<Extent>,
    chunks: BTreeMap<u64, ChunkRecord>,
}

/// Runs the command.
pub(crate) async fn run(args: InfoArgs) -> Result<()> {
    let (mut answers, mut volumes) = (Vec::new(), BTreeMap::new());
    for path in &args.paths {
        let (source, id, inode) = if full_address(path).is_some() {
            let place = look_up(&args.admin, &path.clone().into_os_string().into()).await?;
            let inode = place.existing()?.inode.0;
            (Source { volmgr: place.volmgr, volume: place.volume }, None, inode)
        } else {
            flushed(path)?
        };
        let known = match volumes.entry((source.clone(), id)) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(place) => {
                let identity = MountIdentity::of_command(&source.volume);
                place.insert(Known::ask(&source.renamed(id, &identity).await?).await?)
            }
        };
        let layout = known.look_up(path, inode).await?;
        if args.admin.json {
            answers.push(json_of(&layout));
        } else {
            print!("{}", text_of(&layout));
        }
    }
    if args.admin.json {
        println!("{}", Value::from(answers));
    }
    Ok(())
}

/// The source, volume id and inode of a mounted file.
fn flushed(path: &Path) -> Result<(Source, Option<u64>, u64)> {
    let found = path.symlink_metadata().with_context(|| path.display().to_string())?;
    let source = Source::of_device(found.dev())?
        .ok_or_else(|| anyhow!("{} is not on a mounted Holdfast volume", path.display()))?;
    if found.is_file() {
        // Unflushed data is in no table. Without the right to open the file its flush is not waited for.
        // Any other open would count as a use. Only the file's owner and root may use this flag.
        let opened = File::options().read(true).custom_flags(nix::libc::O_NOATIME).open(path);
        let _ = opened.and_then(|file| file.sync_all());
    }
    // A symbolic link may lead to another volume.
    let asked = if found.is_symlink() { path.with_file_name(".") } else { path.into() };
    Ok((source, Some(volume_id(&asked)?), holdfast_client_fuse::inode_of(&asked, found.ino())?.0))
}

impl Known {
    async fn ask(source: &Source) -> Result<Self> {
        let admin = crate::common::admin::connect(&source.volmgr).await?;
        let volume = admin.volume(&source.volume).await?;
        Ok(Self { nodes: admin.cluster().await?.nodes, table: Table::of(&admin, &volume)?, volume })
    }

    async fn look_up<'a>(&'a mut self, path: &'a Path, inode: u64) -> Result<Layout<'a>> {
        let attr = self.table.attributes(inode).await?;
        let (extents, chunks) =
            if attr.kind() == Kind::File { self.table.map(&attr).await? } else { Default::default() };
        let used_ns = self.table.last_use_ns(inode).await?;
        let groups = self.table.groups().await?;
        Ok(Layout { path, volume: &self.volume, nodes: &self.nodes, groups, attr, used_ns, extents, chunks })
    }
}

impl Layout<'_> {
    fn settings(&self) -> Settings {
        Settings::of(&storage_of(self.volume), self.attr.flags)
    }

    /// The name of a class whose layout a chunk has, preferably the file's own.
    fn class_of(&self, chunk: &ChunkRecord) -> Option<String> {
        let (storage, layout) = (storage_of(self.volume), self.groups.get(&chunk.group)?.layout);
        let own = storage.class(Preference::of(self.attr.flags).class);
        own.into_iter()
            .chain(storage.live_classes().map(|(_, it)| it))
            .find(|it| it.layout == layout)
            .map(|it| it.name.clone())
    }

    /// The object store that has a chunk.
    fn store_of(&self, chunk: &ChunkRecord) -> Option<&str> {
        let layout = self.volume.storage.as_ref()?.layout(self.groups.get(&chunk.group)?.layout)?;
        (!layout.is_local()).then_some(&layout.label)
    }

    /// The file's data without holes, its share of the encoded frames, and its share of the shards.
    fn sizes(&self) -> [u64; 3] {
        let [mut logical, mut encoded, mut stored] = [0; 3];
        for (extent, chunk) in self.extents.iter().filter_map(|it| Some((it, self.chunks.get(&it.chunk)?))) {
            let share = encoded_bytes(extent, chunk);
            logical += extent.length_bytes;
            encoded += share;
            stored += stored_bytes(chunk) * share / u64::from(chunk.length_bytes.max(1));
        }
        [logical, encoded, stored]
    }
}

fn encoded_bytes(extent: &Extent, chunk: &ChunkRecord) -> u64 {
    let Some(encoding) = &chunk.encoding else { return extent.length_bytes };
    let start = extent.chunk_offset;
    let end = start.saturating_add(extent.length_bytes.try_into().unwrap_or(u32::MAX));
    let shares = holdfast_chunk::frames(encoding, start..end).map(|Frame { plain, stored, .. }| {
        (u64::from(end.min(plain.end) - start.max(plain.start)) * stored.len() as u64).div_ceil(plain.len() as u64)
    });
    shares.sum()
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
            "logical_bytes": chunk.plain_bytes(),
            "class": layout.class_of(chunk),
            "store": layout.store_of(chunk),
            "object": chunk.is_in_store().then(|| object_key(layout.volume.volume, chunk.chunk, chunk.nonce)),
            "compression": compression_name(chunk.compression()),
            "encrypted": chunk.encoding.as_ref().is_some_and(|encoding| !encoding.salt.is_empty())
                || chunk.inline.as_ref().is_some_and(|inline| inline.is_sealed),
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
    let [logical, encoded, stored] = layout.sizes();
    layout.settings().add_to(json!({
        "path": layout.path.display().to_string(),
        "volume": layout.volume.name,
        "inode": layout.attr.inode,
        "size_bytes": layout.attr.size_bytes,
        "mapped_bytes": layout.attr.mapped_bytes,
        "last_used_ns": layout.used_ns,
        "logical_bytes": logical,
        "encoded_bytes": encoded,
        "stored_bytes": stored,
        "extents": layout.extents.iter().map(extent).collect::<Vec<_>>(),
        "chunks": layout.chunks.values().map(chunk).collect::<Vec<_>>(),
    }))
}

fn text_of(layout: &Layout<'_>) -> String {
    let Layout { path, volume, attr, extents, chunks, .. } = layout;
    let head = format!("{}: inode {} of volume '{}'", path.display(), attr.inode, volume.name);
    let mut details = if volume.storage.is_some() { format!("{}\n", layout.settings()) } else { String::new() };
    details.extend(layout.used_ns.map(|used_ns| format!("last used {}\n", show_time_ns(used_ns))));
    if extents.is_empty() {
        return format!("{head}, no data\n{details}");
    }
    if volume.storage.is_some() {
        let [logical, encoded, stored] = layout.sizes().map(show_size);
        details = format!("{details}logical {logical}, encoded {encoded}, stored {stored}\n");
    }
    let stored = show_size(chunks.values().filter(|it| !it.is_in_store()).map(stored_bytes).sum());
    let size = show_size(attr.size_bytes);
    let row = |extent: &Extent| {
        let chunk = chunks.get(&extent.chunk)?;
        let code = if chunk.inline.is_some() {
            "inline".into()
        } else if chunk.compression() == Compression::None {
            format!("{}+{}", chunk.data_shards, chunk.parity_shards)
        } else {
            format!("{}+{},{}", chunk.data_shards, chunk.parity_shards, compression_name(chunk.compression()))
        };
        let disks = slots_of(layout.groups, chunk).iter().map(|slot| nonzero(slot.disk)).collect::<Vec<_>>().join(" ");
        let disks = layout.store_of(chunk).map_or(disks, |store| format!("store {store}"));
        Some(row![extent.file_offset, show_size(extent.length_bytes), chunk.chunk, code, disks])
    };
    let rows = listing(["OFFSET", "LENGTH", "CHUNK", "CODE", "DISKS"], extents.iter().filter_map(row));
    format!("{head}, {size}; its chunks use {stored} of disk space\n{details}\n{rows}\n{}", disks_of(layout))
}

/// The disks that have shards of a file, with their datanodes.
fn disks_of(layout: &Layout<'_>) -> String {
    let slots = layout.chunks.values().filter(|it| !it.is_in_store()).flat_map(|chunk| slots_of(layout.groups, chunk));
    let disks: BTreeMap<u64, u64> = slots.filter(|slot| slot.disk != 0).map(|slot| (slot.disk, slot.node)).collect();
    let row = |(disk, node): (u64, u64)| row![disk, node, address_of(layout, node)];
    listing(["DISK", "DATANODE", "ADDRESS"], disks.into_iter().map(row))
}
