//! The code mode of a volume, `4+2`.

use std::fmt;
use std::str::FromStr;

use holdfast_common::limits::{SHARDS_MAX, least_parity};

/// k data and m parity shards of a full stripe; `1+m` is replication.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct CodeMode {
    k: u8,
    m: u8,
    zones_count: u8,
}

/// Not a code mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CodeModeError {
    /// Neither `K+M` nor `ECKPM`.
    #[error("an erasure code is written as data+parity, such as 4+2 or EC4P2")]
    Malformed,
    /// No data shards.
    #[error("an erasure code needs at least one data shard")]
    NoData,
    /// No parity shards.
    #[error("an erasure code needs at least one parity shard to survive a disk failure")]
    NoParity,
    /// Too many in all.
    #[error("an erasure code can have at most {SHARDS_MAX} shards in total")]
    TooWide,
}

impl CodeMode {
    /// One shard without parity, for an object store.
    pub const SINGLE: Self = Self { k: 1, m: 0, zones_count: 0 };

    /// Checks k and m.
    ///
    /// # Errors
    /// Either is 0, or both together exceed [`SHARDS_MAX`].
    pub fn new(k: u32, m: u32) -> Result<Self, CodeModeError> {
        if k == 0 {
            return Err(CodeModeError::NoData);
        }
        if m == 0 {
            return Err(CodeModeError::NoParity);
        }
        match (u8::try_from(k), u8::try_from(m)) {
            (Ok(k), Ok(m)) if usize::from(k) + usize::from(m) <= SHARDS_MAX => Ok(Self { k, m, zones_count: 0 }),
            _ => Err(CodeModeError::TooWide),
        }
    }

    /// The same code laid over zones: slot s is in zone s % `zones_count`. A count below 2 means no zones.
    #[must_use]
    pub fn with_zones(self, zones_count: u32) -> Self {
        Self { zones_count: u8::try_from(zones_count).ok().filter(|count| *count > 1).unwrap_or(0), ..self }
    }

    /// The number of zones that it is laid over, or 0.
    #[must_use]
    pub fn zones_count(self) -> u8 {
        self.zones_count
    }

    /// The zone of a slot; 0 without zones.
    #[must_use]
    pub fn zone_of(self, slot: u8) -> u8 {
        slot.checked_rem(self.zones_count).unwrap_or(0)
    }

    /// Whether a code over zones may reduce its parity while only these slots are reachable: a zone has none of them, or they are too
    /// few for full parity. The remaining disks of a partly failed zone thus never block a write that would succeed without them.
    #[must_use]
    pub fn is_outage(self, slots: &[u8]) -> bool {
        let is_missing = |zone| slots.iter().all(|slot| self.zone_of(*slot) != zone);
        self.zones_count > 0 && (slots.len() <= self.m.into() || (0..self.zones_count).any(is_missing))
    }

    /// See [`least_parity`].
    #[must_use]
    pub fn least_parity(self) -> u8 {
        let least = least_parity((self.k + self.m).into(), self.m.into(), self.zones_count.into());
        u8::try_from(least).unwrap_or(self.m)
    }

    /// The fewest usable slots with which a block group takes a chunk, given the slots that are reachable, full ones included.
    #[must_use]
    pub fn least_slots(self, reachable: &[u8]) -> usize {
        1 + usize::from(if self.is_outage(reachable) { self.least_parity() } else { self.m })
    }

    /// Whether a chunk with this much parity was written during a zone outage, and must be rewritten. A zone has at most m slots,
    /// so any other chunk survives the loss of a zone, whichever slots it is in.
    #[must_use]
    pub fn is_exposed(self, parity_shards: u32) -> bool {
        parity_shards < self.m.into()
    }

    /// Data shards of a full stripe.
    #[must_use]
    pub fn k(self) -> u8 {
        self.k
    }

    /// Parity shards of every stripe, except during a zone outage.
    #[must_use]
    pub fn m(self) -> u8 {
        self.m
    }

    /// Members of a block group: k + m.
    #[must_use]
    pub fn width(self) -> usize {
        usize::from(self.k) + usize::from(self.m)
    }
}

impl fmt::Display for CodeMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}+{}", self.k, self.m)
    }
}

impl FromStr for CodeMode {
    type Err = CodeModeError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let number = |part: &str| match part.bytes().all(|b| b.is_ascii_digit()) {
            true => part.parse().map_err(|_| CodeModeError::Malformed),
            false => Err(CodeModeError::Malformed),
        };
        let text = text.to_ascii_uppercase();
        let parts = text.strip_prefix("EC").map_or_else(|| text.split_once('+'), |rest| rest.split_once(['P', '+']));
        let (k, m) = parts.ok_or(CodeModeError::Malformed)?;
        Self::new(number(k)?, number(m)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_mode_reads_back_what_it_prints() {
        let all = (1..=63).flat_map(|k| (1..=64 - k).map(move |m| (k, m)));
        for (k, m) in all {
            let mode = CodeMode::new(k, m).unwrap();
            assert_eq!(mode.to_string().parse(), Ok(mode));
            for text in [format!("EC{k}P{m}"), format!("ec{k}p{m}"), format!("EC{k}+{m}")] {
                assert_eq!(text.parse(), Ok(mode), "{text}");
            }
            assert_eq!(mode.width(), usize::try_from(k + m).unwrap());
        }
    }

    #[test]
    fn what_is_no_code_mode_is_refused_with_the_reason() {
        for text in ["", "4", "4+", "+2", "4+2+1", "4-2", "4 + 2", "-4+2", "++2", "4+2x", "99999999999+1"] {
            assert_eq!(text.parse::<CodeMode>(), Err(CodeModeError::Malformed), "{text}");
        }
        for text in ["EC", "EC4", "4P2", "EC4P", "EC6P3L3"] {
            assert_eq!(text.parse::<CodeMode>(), Err(CodeModeError::Malformed), "{text}");
        }
        assert_eq!("0+2".parse::<CodeMode>(), Err(CodeModeError::NoData));
        assert_eq!("4+0".parse::<CodeMode>(), Err(CodeModeError::NoParity));
        for text in ["63+2", "1+64", "300+2", "32+33"] {
            assert_eq!(text.parse::<CodeMode>(), Err(CodeModeError::TooWide), "{text}");
        }
    }
}
