//! Generates large tables for tests and measurements. Files have unordered names of 20 bytes and one extent, and their four times
//! differ. Several directories are filled at once, as by concurrent writers. Everything here panics if the table refuses it.

use crate::operations::Scratch;
use crate::records::NameProbe;
use crate::{COMMAND_VERSION, Table};
use bytes::Bytes;
use holdfast_common::limits::{FEATURE_LEVEL, GROUP_CAPACITY_BYTES};
use holdfast_common::{ChunkId, FileOffset, InodeId, Random};
use holdfast_proto::Wire;
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{
    AddGroups, BlockGroup, ChunkRecord, Code, Commit, Configure, CreateNode, Extent, FileCommit, GroupSlot, Kind,
    MutateResponse, Mutation, OpenSession, RaiseFeatureLevel, ReapOrphans, ReserveChunks, SetAttr, Unlink,
};
use holdfast_proto::record::TableCommand;
use holdfast_proto::snapshot::ExtentRecord;
use holdfast_proto::snapshot::snapshot_record::Record;
use std::ops::Range;

const FILE_BYTES: u32 = 16 << 10;
const FILES_PER_CHUNK: u32 = 256;
const CHUNK_BYTES: u32 = FILES_PER_CHUNK * FILE_BYTES;
const CHUNKS_PER_GROUP: u64 = GROUP_CAPACITY_BYTES / CHUNK_BYTES as u64;
const FILES_PER_DIRECTORY: u64 = 100;
const WRITERS: u64 = 8;
const START_NS: i64 = 1_800_000_000_000_000_000;
const COMMAND_INTERVAL_NS: i64 = 100_000;
const YEAR_NS: i64 = 365 * 86_400 * 1_000_000_000;

/// A generated table, and a session that changes it.
#[derive(Clone, Default)]
pub struct Generator {
    /// The table after all applied commands.
    pub table: Table,
    /// The number of files that it began with.
    pub files_count: u64,
    /// The encoded size of all commands so far.
    pub log_bytes: u64,
    /// If set, it collects the encoded commands.
    pub recorded: Option<Vec<Bytes>>,
    first_directory: u64,
    session: u64,
    sequence: u64,
    time_ns: i64,
    interval_ns: i64,
    chunks_count: u64,
}

/// A file, or a directory below the root.
#[derive(Clone, Copy)]
pub struct GeneratedFile {
    /// Its directory.
    pub parent: u64,
    /// Its number, from which its name follows.
    pub inode: u64,
}

impl GeneratedFile {
    /// Its name in its directory.
    pub fn name(&self) -> Bytes {
        format!("{:016x}.dat", Random::new(self.inode).bits()).into()
    }

    /// Creates it, empty.
    pub fn create(&self) -> Op {
        self.create_as(Kind::File)
    }

    /// Sets its access time.
    pub fn touch(&self) -> Op {
        Op::SetAttr(SetAttr { inode: self.inode, atime_now: true, ..SetAttr::default() })
    }

    fn create_as(&self, kind: Kind) -> Op {
        let owned = CreateNode { mode: 0o755, uid: 1000, gid: 1000, exclusive: true, ..CreateNode::default() };
        Op::Create(CreateNode { parent: self.parent, name: self.name(), kind: kind.into(), ..owned })
    }
}

impl Table {
    /// Uses up the inode numbers below `next`, so that a test reaches the highest ones.
    pub fn skip_inodes(&mut self, next: InodeId) {
        self.namespace.take_inodes(next.0.saturating_sub(self.next_inode().0));
    }
}

impl Generator {
    /// Volume 1, with the code 4+2 on disks 1 to 6. Each file has 16 KiB of its own in a chunk of 4 MiB.
    pub fn new(files_count: u64) -> Self {
        let mut new = Self { files_count, time_ns: START_NS, interval_ns: COMMAND_INTERVAL_NS, ..Self::default() };
        let code = Configure { volume: 1, incarnation: 1, data_shards: 4, parity_shards: 2, ..Configure::default() };
        new.apply(Op::Configure(code));
        new.apply(Op::RaiseFeatureLevel(RaiseFeatureLevel { level: FEATURE_LEVEL }));
        new.begin();
        for first in (0..files_count).step_by(FILES_PER_CHUNK as usize) {
            let file = new.file(first);
            new.write_files(&[file]);
            new.replicate(
                InodeId(file.inode),
                first + 1..files_count.min(first + u64::from(FILES_PER_CHUNK)),
                FILE_BYTES,
            );
        }
        new
    }

    /// Adds clones of a file with one extent to a table without quotas, so that a real cluster can read them.
    pub fn with_clones(table: Table, original: InodeId, files_count: u64) -> Self {
        let mut new = Self { time_ns: table.last_time_ns(), table, files_count, interval_ns: 1, ..Self::default() };
        new.begin();
        new.replicate(original, 0..files_count, 0);
        new
    }

    /// Files beyond the generated ones are scattered over all directories.
    pub fn file(&self, index: u64) -> GeneratedFile {
        let directory = match index < self.files_count {
            true => index / (WRITERS * FILES_PER_DIRECTORY) * WRITERS + index % WRITERS,
            false => Random::new(index).bits(),
        };
        let (first, count) = (self.first_directory, self.directories_count());
        GeneratedFile { parent: first + directory % count, inode: first + count + index }
    }

    /// The session's next command.
    pub fn command(&mut self, op: Op) -> TableCommand {
        self.sequence += 1;
        self.time_ns += self.interval_ns;
        let command = TableCommand {
            reading: None,
            version: COMMAND_VERSION,
            time_ns: self.time_ns,
            session: self.session,
            sequence: self.sequence,
            acknowledged_below: self.sequence,
            mutation: Some(Mutation { op: Some(op), uid: None }),
        };
        self.log_bytes += command.encoded_len() as u64;
        self.recorded.iter_mut().for_each(|recorded| recorded.push(command.encode_to_vec().into()));
        command
    }

    /// Applies an operation as that command.
    pub fn apply(&mut self, op: Op) -> MutateResponse {
        let command = self.command(op);
        let reply = self.table.apply(&command).expect("the table is consistent");
        assert!(reply.code() == Code::Ok && reply.commits.iter().all(|file| file.code() == Code::Ok), "{reply:?}");
        reply
    }

    /// Adds a directory of up to 256 files by commands.
    pub fn copy_directory(&mut self, files_count: u64) {
        let parent = self.make_directory();
        let files: Vec<_> = (1..=files_count).map(|index| GeneratedFile { parent, inode: parent + index }).collect();
        self.write_files(&files);
    }

    /// Unlinks and reaps files by commands.
    pub fn remove(&mut self, indices: Range<u64>) {
        let files: Vec<_> = indices.map(|index| self.file(index)).collect();
        for file in &files {
            self.apply(Op::Unlink(Unlink { parent: file.parent, name: file.name(), directory: false, remover: None }));
        }
        for batch in files.chunks(100) {
            let inodes = batch.iter().map(|file| file.inode).collect();
            self.apply(Op::ReapOrphans(ReapOrphans { inodes, max_extents: u32::MAX }));
        }
    }

    fn directories_count(&self) -> u64 {
        self.files_count.div_ceil(FILES_PER_DIRECTORY).max(1)
    }

    fn begin(&mut self) {
        let open = OpenSession { client_key: "generator".into(), ..OpenSession::default() };
        self.session = self.apply(Op::OpenSession(open)).session;
        self.first_directory = self.table.next_inode().0;
        for _ in 0..self.directories_count() {
            self.make_directory();
        }
    }

    fn make_directory(&mut self) -> u64 {
        let inode = self.table.next_inode().0;
        self.apply(GeneratedFile { parent: InodeId::ROOT.0, inode }.create_as(Kind::Directory));
        inode
    }

    /// Inserts files like `original` without commands, which is several times faster. Each lies `step_bytes` further in its chunk.
    fn replicate(&mut self, original: InodeId, indices: Range<u64>, step_bytes: u32) {
        let inode = self.table.namespace.inodes().get(&original).expect("the original exists");
        let (_, map) = self.table.read_map(original, FileOffset(0), inode.size_bytes, 0).expect("it is a file");
        let [Extent { file_offset, length_bytes, chunk, mut chunk_offset }] = map.extents[..] else {
            panic!("the original has {} extents", map.extents.len())
        };
        let (count, length_bytes) =
            (indices.end - indices.start, u32::try_from(length_bytes).expect("it fits a chunk"));
        for index in indices {
            let file = self.file(index);
            let (id, parent) = (InodeId(file.inode), InodeId(file.parent));
            let name = NameProbe::new(parent, &file.name()).expect("the name is valid").to_key();
            chunk_offset += step_bytes;
            let extent = ExtentRecord { inode: id.0, file_offset, length_bytes, chunk, chunk_offset };
            self.table.namespace.take_inodes(1);
            self.table.namespace.insert_inode(id, inode.clone());
            self.table.extents.restore(&Record::Extent(extent)).expect("it is an extent");
            self.table.add_name(parent, name, id, Kind::File, self.time_ns).expect("the directory exists");
        }
        self.table.scratch = Scratch::default();
        self.table.chunks.acquire(ChunkId(chunk), count * u64::from(length_bytes)).expect("the chunk exists");
    }

    /// As `cp -a` does: create, write, and set old times.
    fn write_files(&mut self, files: &[GeneratedFile]) {
        let chunk = self.reserve_chunk();
        for file in files {
            self.apply(file.create());
        }
        let commits = files.iter().zip(0..).map(|(file, place)| {
            let (length_bytes, chunk_offset) = (FILE_BYTES.into(), place * FILE_BYTES);
            let extents = vec![Extent { file_offset: 0, length_bytes, chunk: chunk.chunk, chunk_offset }];
            FileCommit { inode: file.inode, extents, size_at_least: length_bytes, ..FileCommit::default() }
        });
        self.apply(Op::Commit(Commit { files: commits.collect(), chunks: vec![chunk], closed: Vec::new() }));
        for file in files {
            let (atime_ns, mtime_ns) = (Some(START_NS - YEAR_NS), Some(START_NS - 3 * YEAR_NS));
            self.apply(Op::SetAttr(SetAttr { inode: file.inode, atime_ns, mtime_ns, ..SetAttr::default() }));
        }
    }

    fn reserve_chunk(&mut self) -> ChunkRecord {
        let group = 1 + self.chunks_count / CHUNKS_PER_GROUP;
        if self.chunks_count.is_multiple_of(CHUNKS_PER_GROUP) {
            let slots = (1..=6).map(|disk| GroupSlot { disk, node: disk, ..GroupSlot::default() }).collect();
            let group =
                BlockGroup { group, epoch: 1, slots, capacity_bytes: GROUP_CAPACITY_BYTES, ..BlockGroup::default() };
            self.apply(Op::AddGroups(AddGroups { groups: vec![group] }));
        }
        self.chunks_count += 1;
        let chunk = self.apply(Op::ReserveChunks(ReserveChunks { count: 1 })).first_chunk;
        ChunkRecord {
            chunk,
            nonce: Random::new(chunk).bits(),
            group,
            epoch: 1,
            length_bytes: CHUNK_BYTES,
            data_shards: 4,
            parity_shards: 2,
            slots: (0..6).collect(),
            shard_length_bytes: CHUNK_BYTES / 4,
            inline: None,
            excerpt: None,
            encoding: None,
        }
    }
}
