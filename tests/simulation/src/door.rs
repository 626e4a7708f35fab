//! Way of a process to the volume managers: it asks one that it knows of, and the next when that one does not help. The decisions are the real
//! ones.

use holdfast_common::NodeId;
use holdfast_control::Volmgrs;

use crate::machines::VOLMGR;
use crate::packet::{address_of, node_at};

/// Volume managers that a machine has heard of; its later processes know them, too.
#[derive(Clone)]
pub(crate) struct Door(Volmgrs);

impl Default for Door {
    fn default() -> Self {
        Self(address_of(VOLMGR).to_string().parse().expect("an address"))
    }
}

impl Door {
    /// The one to ask now.
    pub(crate) fn node(&self) -> NodeId {
        node_at(self.0.preferred().parse().expect("an address"))
    }

    /// Takes in which there are.
    pub(crate) fn learn(&self, addresses: &[String]) {
        self.0.learn(addresses);
    }

    /// Takes in others that are worth a try.
    pub(crate) fn suggest(&self, addresses: &[String]) {
        self.0.suggest(addresses);
    }

    /// The last one did not help.
    pub(crate) fn pass_over(&self) {
        self.0.pass_over();
    }
}
