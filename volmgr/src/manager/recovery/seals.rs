//! Seals the positions and rosters that nodes keep, so that a node of a secure cluster can return them but not make them up.

use holdfast_proto::cluster::Position;
use holdfast_proto::recovery::Witness;
use holdfast_proto::security::{AuthorityKey, Mode};
use holdfast_security::authority::SealKey;
use prost::Message;

use crate::manager::{Denial, Now};
use crate::state::ClusterState;

/// The CA keys of this volume manager.
#[derive(Debug, Default)]
pub(crate) struct Seals(pub(crate) Vec<AuthorityKey>);

fn position_message(witness: &Witness) -> Vec<u8> {
    let Position { epoch, branch, serial, checksum } = witness.position.unwrap_or_default();
    [&b"P"[..], [epoch, branch, serial, checksum, witness.roster_serial].map(u64::to_le_bytes).as_flattened()].concat()
}

/// Ties a roster to its positions. Otherwise a node could have an older one merged in its place.
fn roster_message(witness: &Witness) -> Vec<u8> {
    let branch = witness.position.unwrap_or_default().branch;
    [&b"R"[..], [branch, witness.roster_serial].map(u64::to_le_bytes).as_flattened(), &witness.roster[..]].concat()
}

impl Seals {
    /// The keys of the current CAs. The oldest comes first and seals, because most backups have it.
    fn keys(&self, state: &ClusterState) -> impl Iterator<Item = SealKey> {
        let authorities = state.security().policy.authorities.iter();
        authorities.filter_map(|it| self.0.iter().find(|key| key.authority.as_ref() == Some(it))).map(SealKey::of)
    }

    /// Whether seals are required, and no CA key has arrived here yet.
    pub(in crate::manager) fn lacks_key(&self, state: &ClusterState) -> bool {
        state.security().mode() == Mode::Required && self.keys(state).next().is_none()
    }

    /// Whether the key of every current CA is here.
    pub(in crate::manager) fn has_all_keys(&self, state: &ClusterState) -> bool {
        self.keys(state).count() == state.security().policy.authorities.len()
    }

    /// The part of a heartbeat's response that a node at the position `seen` saves.
    pub(in crate::manager) fn witness_for(
        &self,
        state: &ClusterState,
        now: Now,
        seen: Position,
    ) -> Option<Box<Witness>> {
        let history = state.history();
        let (position, roster_serial) = (Some(history.record.position?), history.record.roster_serial);
        if self.lacks_key(state) {
            // The node keeps the sealed copy that it has.
            return Some(Box::new(Witness { position: Some(seen), ..Witness::default() }));
        }
        let mut witness = Witness { position, roster_serial, ..Witness::default() };
        if history.outdates(&seen) {
            witness.roster = state.roster(now.wall_ns).encode_to_vec().into();
        }
        if let Some(key) = self.keys(state).next() {
            witness.position_seal = key.seal(&position_message(&witness));
            if !witness.roster.is_empty() {
                witness.roster_seal = key.seal(&roster_message(&witness));
            }
        }
        Some(Box::new(witness))
    }

    /// Whether a node's copy may be believed. As long as plaintext is accepted, nobody is authenticated.
    pub(super) fn accepts(&self, state: &ClusterState, witness: &Witness) -> Result<bool, Denial> {
        if self.lacks_key(state) {
            return Err(Denial::busy(
                "the leading volume manager does not have the CA key; start a volume manager that has it",
            ));
        }
        let is_sealed = |message: Vec<u8>, seal: &[u8]| self.keys(state).any(|key| key.verifies(&message, seal));
        Ok(state.security().mode() != Mode::Required
            || (is_sealed(position_message(witness), &witness.position_seal)
                && (witness.roster.is_empty() || is_sealed(roster_message(witness), &witness.roster_seal))))
    }
}
