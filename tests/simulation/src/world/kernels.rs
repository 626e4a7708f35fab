//! A reader on every machine that calls at the worst moment: right after a change has returned anywhere.
//!
//! It takes only what its kernel has cached, so it also reads while the mount below is paused. It draws no randomness, and changes no trace.

use super::World;
use crate::kernel::Cached;
use crate::machines::client_node;

impl World {
    pub(super) fn judge_kernels(&mut self) {
        let mut truth = self.truth.lock();
        if !std::mem::take(&mut truth.sharing.has_news) {
            return;
        }
        for (client, kernel) in truth.sharing.kernels.clone() {
            let machine = &self.machines[&client_node(client)];
            // A machine whose clock stands runs no kernel either.
            let Some(kernel) = kernel.upgrade().filter(|_| machine.standstill.is_none()) else { continue };
            for cached in kernel.cached(machine.clock.times(self.now).monotonic) {
                let (cell, value) = match cached {
                    Cached::Name(place, inode) => {
                        let is_stale = inode.is_some() && truth.sharing.gone.contains(&place);
                        assert!(!is_stale, "client {client}: a stale name, {place:?}, after its removal has returned");
                        truth.sharing.last_rename(&place).inspect(|low| truth.saw_name(client, &place, inode, *low));
                        continue;
                    }
                    Cached::Page { opened_under, .. } if !truth.protects_pages(opened_under) => continue,
                    Cached::Page { cell, value, .. } | Cached::Attribute(cell, value) => (cell, value),
                };
                let now = truth.sharing.register(cell);
                truth.saw_number(client, cell, value, now);
                self.coverage.answers_above_paused_mounts += u64::from(!machine.is_awake());
            }
        }
    }
}
