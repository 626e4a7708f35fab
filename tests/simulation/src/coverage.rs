//! Counts of a run's events: a fault that never happens in many runs is not tested.

use holdfast_storage::simulated::Counts;

macro_rules! coverage {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// Counts of a run, or of many.
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub struct Coverage {
            $($(#[$doc])* pub $name: u64,)*
        }

        impl Coverage {
            /// Adds another run's.
            pub fn add(&mut self, other: &Self) {
                $(self.$name += other.$name;)*
            }

            /// All counts by name.
            #[must_use]
            pub fn counts(&self) -> Vec<(&'static str, u64)> {
                vec![$((stringify!($name), self.$name),)*]
            }
        }
    };
}

coverage! {
    /// Events of the world.
    events,
    /// Operations of programs that were compared.
    operations,
    /// Connections that a lost packet has held up.
    stalled_connections,
    /// Requests that a follower has relayed to the leader.
    relayed_requests,
    /// Starts of processes.
    starts,
    /// Deaths of processes.
    kills,
    /// Deaths in the middle of an operation of the disk.
    deaths_in_operations,
    /// Deaths after some of the messages of a turn were sent.
    deaths_between_effects,
    /// Deaths of a leader between a change and the recall of its pages.
    deaths_before_recalls,
    /// Pauses of processes.
    pauses,
    /// Pauses in which the clock stood.
    standing_clocks,
    /// Deaths of a leader that had the only replica of the table.
    lone_deaths,
    /// Wall clocks set.
    clock_jumps,
    /// Links cut.
    partitions,
    /// Links cut in one direction.
    one_way_partitions,
    /// Packets lost.
    lost_packets,
    /// Packets that came seconds later.
    late_packets,
    /// Packets that found a slow link busy.
    queued_packets,
    /// Reads that a client abandoned before they were answered.
    cancelled_calls,
    /// Requests that waited for a slow disk.
    queued_disk_requests,
    /// Bytes of shards that clients sent.
    shard_bytes_put,
    /// Bytes of shards that were sent to clients.
    shard_bytes_fetched,
    /// Ranges of excerpts that datanodes have computed.
    excerpts_read,
    /// Answers with a part of a map that came late.
    late_maps,
    /// Packets doubled.
    doubled_packets,
    /// Questions to a table that came once more.
    doubled_questions,
    /// Mutations that were held up on their way.
    late_mutations,
    /// Calls whose connection was closed.
    closed_calls,
    /// Entries of the table's log.
    entries,
    /// Mutations that came twice.
    repeated_mutations,
    /// Changes of the table's leader.
    leader_changes,
    /// Leaders that were cut off from the other metanodes while a client reached them.
    deposed_leaders,
    /// Leaders that were told to hand over, and whose successor led soon after.
    hand_overs,
    /// Logs of metanodes lost as a whole.
    lost_logs,
    /// Metanodes that lost their log and came back.
    recovered_metanodes,
    /// Older copies of metanodes started in their place.
    older_copies,
    /// Starts of metanodes that the volume manager refused for good.
    refused_starts,
    /// Times that a metanode's answers to creates were late, while everything else went on.
    held_creates,
    /// Snapshots installed by replicas.
    snapshots_installed,
    /// Starts of metanodes from a checkpoint with page files.
    paged_starts,
    /// Background jobs of a metanode after which it had a backlog on its disk.
    backlog_jobs,
    /// Sessions expired.
    session_expiries,
    /// Sessions that a leader has suspended.
    suspended_sessions,
    /// Lost writes that a program was told of.
    told_losses,
    /// Files that a client wrote anew after the session of their writer was lost.
    taken_over,
    /// Chunks whose stripe is narrower than the code's.
    narrowed_stripes,
    /// Orphans reaped.
    reaped_orphans,
    /// Files that a program had open when they had no name any more.
    nameless_files,
    /// Files truncated by another client than the one that writes.
    truncated_by_another,
    /// Writes refused for want of quota.
    over_quota,
    /// Refusals for which the leader reclaimed quota.
    quota_reclaims,
    /// Reservations of quota that it recalled.
    quota_recalls,
    /// Writes refused because of the volume's mode.
    barred_writes,
    /// Quotas set on directories, users and groups.
    quotas_set,
    /// Snapshots that clients took.
    snapshots_taken,
    /// Snapshots that a schedule took.
    snapshots_scheduled,
    /// Files whose unsynced writes a snapshot had to hold.
    unsynced_files_in_snapshots,
    /// Files of snapshots that a client read and compared.
    snapshot_files_read,
    /// Duplicates that were redirected to another copy.
    bytes_deduplicated,
    /// Repacked extents that only snapshots held.
    past_extents_repacked,
    /// Repacked extents that went to the same place as another.
    shared_extents_repacked,
    /// Names restored from the trash.
    names_restored,
    /// Events read from the change feed.
    feed_events,
    /// Directories whose path exceeds PATH_MAX.
    deepest_directories,
    /// Extended attributes of the largest size that were read back.
    largest_attributes,
    /// Symbolic links of the largest size that were read back.
    longest_symlinks,
    /// Writes at the highest offsets that were read back.
    highest_offsets,
    /// Calls beyond a limit that were refused.
    refusals_beyond_limits,
    /// Rewrites of a file while the scrub had to complete a pass.
    rewrites_during_scrubs,
    /// Transactions that succeeded.
    transactions,
    /// Batches of removals that were applied.
    removal_batches,
    /// Maintenances that were begun.
    maintenances,
    /// Closed files that a purge rule took.
    files_purged,
    /// Ranges that came to share the chunks of others.
    ranges_copied,
    /// Writes that came inline.
    inline_commits,
    /// New chunks that took such out of the table.
    spilled_chunks,
    /// Inline writes that came in a batch of deferred changes.
    batched_commits,
    /// Renames that came with their file's data.
    batched_renames,
    /// Hard links in batches.
    deferred_links,
    /// Copies in batches.
    deferred_copies,
    /// Truncations in batches.
    deferred_truncations,
    /// Inline writes of encrypted volumes.
    sealed_commits,
    /// Commits of several generations of one file.
    merged_commits,
    /// Names, attributes and pages that a kernel had cached, and that were compared.
    cached_answers,
    /// Attributes and pages that were compared while the mount below their kernel was paused.
    answers_above_paused_mounts,
    /// Writes behind the end of a file whose size all kernels look at.
    extensions,
    /// Changes of the shared name within one lease of the change before.
    second_changes,
    /// Recalls of attributes and held data that a client heard.
    recalled_caches,
    /// Those of a name.
    recalled_names,
    /// Those of pages.
    recalled_pages,
    /// Those of byte ranges.
    recalled_ranges,
    /// Those of deferred changes.
    recalled_journals,
    /// Directories that came ahead of a walk.
    prefetched_directories,
    /// Those of them that came with the right DEFER.
    prefetched_deferrals,
    /// Changes that reached the table in batches.
    deferred_changes,
    /// Trees of which changes that had returned were lost with a session.
    lost_suffixes,
    /// Changes of a size by a kernel, during which it could drop no pages.
    resizes,
    /// Waits for a lock that were told to ask again.
    woken_waiters,
    /// Recalls of the right to lock a file locally.
    recalled_lock_rights,
    /// Locks taken.
    locks,
    /// Records appended to a file of all clients.
    appends,
    /// Metanodes that were to give their tables to others.
    moves,
    /// Tables that began with one replica, and ended with three.
    grown_tables,
    /// Changes of volume managers that came to their end.
    volmgr_changes,
    /// Volumes made beside the one that is worked on.
    volumes_made,
    /// Volumes that could be mounted in a later incarnation.
    volumes_restored,
    /// Volumes deleted.
    volumes_deleted,
    /// Floors raised.
    floors,
    /// Chunks freed and forgotten.
    forgotten_chunks,
    /// Chunks of commits that had to be written anew.
    rewritten_chunks,
    /// Chunks made of what was left of others.
    repacked_chunks,
    /// Those of them that put a badly split file in order.
    ordered_chunks,
    /// Objects that a store has accepted.
    uploaded_objects,
    /// Objects that it has deleted.
    deleted_objects,
    /// Chunks that clients committed with compressed frames.
    compressed_chunks,
    /// Chunks that clients committed encrypted.
    encrypted_chunks,
    /// Chunks that datanodes compressed or encrypted.
    encoded_chunks_rewritten,
    /// Block groups of former layouts that were retired.
    retired_groups,
    /// Changes of an inode's class and compression.
    inode_classes_set,
    /// Commits that named a freed chunk again, and were refused.
    burnt_commits,
    /// Times that chunks were forgotten although a silent member had not confirmed.
    debts,
    /// Debts of members settled, once their disk was compared.
    settled_debts,
    /// Shards deleted that no commit named.
    collected_orphans,
    /// Slots of block groups whose member was lost.
    vacated_slots,
    /// Slots of block groups that got another member, or their former one back.
    filled_slots,
    /// Disks that were emptied while they served.
    drained_disks,
    /// Slots that datanodes have got which joined late.
    newcomers_slots,
    /// Slots filled on a host that has two datanodes.
    twins_slots,
    /// Disks that were lost for good, while a new one came.
    swapped_disks,
    /// Workers that handed their session to a successor.
    upgrades,
    /// Upgrades after which the old worker went on.
    abandoned_upgrades,
    /// Workers that took over after a crash.
    recoveries,
    /// Workers that failed or died in a recovery.
    failed_recoveries,
    /// Workers that crashed between the end of a call and its reply.
    crashes_before_replies,
    /// Handles that failed because they held a lock in a crash.
    locks_lost_in_crashes,
    /// Shards rebuilt from others.
    rebuilt_shards,
    /// Ranges of shards that datanodes served or refused, and that were compared.
    compared_shards,
    /// Puts that datanodes had to refuse.
    refused_puts,
    /// Incremental checkpoints that starting datanodes loaded.
    shard_log_appends,
    /// Segments that they left for their first use.
    unopened_segments,
    /// Files that lost the end of what was written.
    torn_files,
    /// Sectors that were lost with the power.
    lost_sectors,
    /// Names that were lost with the power.
    lost_names,
    /// Syncs that failed.
    sync_errors,
    /// Syncs that were to fail shortly before a loss of power.
    failing_syncs,
    /// Reads that failed.
    read_errors,
    /// Disks that failed for good.
    lost_disks,
    /// Bits that rotted.
    rotten_bits,
    /// Sectors that a sync left out although it said Ok.
    phantom_writes,
    /// Sectors that a sync wrote to the place of others.
    misdirected_writes,
    /// Writes that failed.
    write_errors,
    /// Times that others took the space that a disk had left.
    full_disks,
    /// Writes and allocations without space.
    no_space,
    /// Requests of clients that a table refused for want of space on its metanode.
    refused_growth,
    /// Lengths of files that were lost with the power.
    lost_lengths,
    /// Operations of disks that took long.
    slow_operations,
    /// Operations without a descriptor.
    no_descriptor,
}

impl Coverage {
    /// Adds what happened on a disk.
    pub(crate) fn add_disk(&mut self, counts: &Counts) {
        self.torn_files += counts.torn_files;
        self.lost_sectors += counts.lost_sectors;
        self.lost_names += counts.lost_names;
        self.sync_errors += counts.sync_errors;
        self.read_errors += counts.read_errors;
        self.rotten_bits += counts.rotten_bits;
        self.phantom_writes += counts.phantom_writes;
        self.misdirected_writes += counts.misdirected_writes;
        self.write_errors += counts.write_errors;
        self.no_space += counts.no_space;
        self.lost_lengths += counts.lost_lengths;
        self.slow_operations += counts.slow_operations;
        self.no_descriptor += counts.no_descriptor;
    }
}
