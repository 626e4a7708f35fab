//! The directory of a volume manager with many volumes. Some are really created and placed, and the others repeat their records.

use std::io::{self, BufWriter, Write};
use std::ops::Range;
use std::path::Path;

use anyhow::Result;
use holdfast_common::{RaftGroupId, ReplicaId};
use holdfast_consensus::{Plan, Snapshot, seed_log};
use holdfast_proto::cluster::{ClusterSnapshot, VolumeRecord};
use prost::Message as _;

use crate::scale::report::Context;
use crate::scale::volmgr::Site;

/// The number of the field `ClusterSnapshot.volumes`.
const VOLUMES_FIELD: u32 = 8;

pub(super) fn ids(count: u64) -> Range<u64> {
    2..2 + count
}

struct Generated {
    without_volumes: Vec<u8>,
    templates: Vec<Vec<u8>>,
    count: u64,
}

impl Snapshot for Generated {
    fn write_to(&self, to: &mut dyn Write) -> io::Result<()> {
        let mut to = BufWriter::with_capacity(1 << 20, to);
        to.write_all(&self.without_volumes)?;
        for (volume, template) in ids(self.count).zip(self.templates.iter().cycle()) {
            // A field that comes again replaces its first value.
            let own = VolumeRecord { volume, name: format!("volume-{volume}"), ..Default::default() }.encode_to_vec();
            let mut field = Vec::<u8>::new();
            prost::encoding::bytes::encode(VOLUMES_FIELD, &[&template[..], &own[..]].concat(), &mut field);
            to.write_all(&field)?;
        }
        to.flush()
    }
}

pub(super) fn format(context: &Context, home: &Path, count: u64) -> Result<Site> {
    std::fs::create_dir_all(home)?;
    let (hosts, disks, templates_count) = context.size((6, 1, 10), (20, 6, 2_000));
    let mut site = Site::new(holdfast_volmgr::format(home)?, hosts, disks)?;
    (0..templates_count).try_for_each(|number| site.create(&format!("template-{number}"), 1))?;
    let mut state = ClusterSnapshot::decode(&site.volmgr.cluster_state().to_snapshot()[..])?;
    let templates = state.volumes.drain(..).map(|record| record.encode_to_vec()).collect();
    state.next_volume = ids(count).end;
    let generated = Generated { without_volumes: state.encode_to_vec(), templates, count };
    seed_log(&home.join("consensus"), RaftGroupId(1), Plan::new(0, &[ReplicaId(1)]), &generated)?;
    Ok(site)
}
