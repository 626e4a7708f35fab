//! The file from which a scrub resumes. The byte table is in `docs/internals/formats/shard-store.md`.

use std::time::Duration;

use bytes::BufMut as _;
use holdfast_common::checksum::{append_crc32c, strip_crc32c};

use super::{Place, Timing};
use crate::store::fields::Fields as _;

pub(super) const SCRUB_FILE: &str = "scrub";
const SCRUB_MAGIC: [u8; 4] = *b"HFsc";
/// Version 1 ends before the round, and version 2 after it.
const SCRUB_VERSION: u16 = 3;
const UNKNOWN_MS: u64 = u64::MAX;

pub(super) fn encode(place: &Place, timing: &Timing) -> Vec<u8> {
    let Place { after, last_version, bytes, total_bytes, hurries, passes, round } = *place;
    let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(UNKNOWN_MS);
    let mut out = SCRUB_MAGIC.to_vec();
    out.put_u16_le(SCRUB_VERSION);
    // Earlier releases keep a shard's key here.
    out.put_bytes(0, 2 + 8 + 8);
    let position = [after, bytes, passes, round, last_version, total_bytes, hurries.unwrap_or(0)];
    let times = [ms(timing.period), ms(timing.waited), timing.age.map_or(UNKNOWN_MS, ms)];
    position.into_iter().chain(times).for_each(|field| out.put_u64_le(field));
    append_crc32c(&mut out);
    out
}

pub(super) fn decode(bytes: &[u8]) -> Option<(Place, Timing)> {
    let mut fields = strip_crc32c(bytes)?.strip_prefix(&SCRUB_MAGIC)?;
    let version = fields.u16().filter(|version| (1..=SCRUB_VERSION).contains(version))?;
    let (_shard, volume, _incarnation) = (fields.u16()?, fields.u64()?, fields.u64()?);
    let (after, bytes, passes) = (fields.u64()?, fields.u64()?, fields.u64()?);
    let (after, bytes) = if volume == 0 { (after, bytes) } else { (0, 0) };
    let round = if version > 1 { fields.u64()? } else { 0 };
    let (mut place, mut timing) = (Place { after, bytes, passes, round, ..Place::default() }, Timing::default());
    if version > 2 {
        (place.last_version, place.total_bytes) = (fields.u64()?, fields.u64()?);
        place.hurries = Some(fields.u64()?).filter(|round| *round > 0);
        (timing.period, timing.waited) = (Duration::from_millis(fields.u64()?), Duration::from_millis(fields.u64()?));
        timing.age = Some(fields.u64()?).filter(|ms| *ms != UNKNOWN_MS).map(Duration::from_millis);
    }
    fields.is_empty().then_some((place, timing))
}
