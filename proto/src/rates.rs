//! Rate limits of a volume and its clients (decision 20).

use crate::volume::{ClientRates, Policy, Rates, UserRates};

impl From<[u64; 3]> for Rates {
    fn from([read_bytes_per_s, write_bytes_per_s, operations_per_s]: [u64; 3]) -> Self {
        Self { read_bytes_per_s, write_bytes_per_s, operations_per_s }
    }
}

impl Rates {
    /// Bytes read, bytes written and operations.
    #[must_use]
    pub fn each(self) -> [u64; 3] {
        [self.read_bytes_per_s, self.write_bytes_per_s, self.operations_per_s]
    }

    /// `None` if nothing is limited.
    #[must_use]
    pub fn if_any(self) -> Option<Self> {
        (self != Self::default()).then_some(self)
    }

    /// These limits, and those of `defaults` where there is none.
    #[must_use]
    pub fn or(self, defaults: Self) -> Self {
        let (own, defaults) = (self.each(), defaults.each());
        [0, 1, 2].map(|at| if own[at] == 0 { defaults[at] } else { own[at] }).into()
    }

    /// The stricter one of each limit.
    #[must_use]
    pub fn within(self, other: Self) -> Self {
        let (own, other) = (self.or(other).each(), other.or(self).each());
        [0, 1, 2].map(|at| own[at].min(other[at])).into()
    }
}

impl UserRates {
    /// The most users of a volume that can have limits. Each answer to a watch names them all.
    pub const COUNT_MAX: usize = 64;

    /// The rates of one user in a list.
    #[must_use]
    pub fn find(all: &[Self], uid: u32) -> Rates {
        all.iter().find(|it| it.uid == uid).and_then(|it| it.rates).unwrap_or_default()
    }
}

impl Policy {
    /// The limits of users, each on all mounts together.
    #[must_use]
    pub fn user_rates(&self) -> &[UserRates] {
        self.rates.as_ref().map_or(&[], |it| &it.users)
    }

    /// Replaces those of one user.
    pub fn set_user_rates(&mut self, uid: u32, rates: Rates) {
        let users = &mut self.rates.get_or_insert_default().users;
        users.retain(|it| it.uid != uid);
        users.extend(rates.if_any().map(|it| UserRates { uid, rates: Some(it) }));
    }

    /// The limits of all clients together.
    #[must_use]
    pub fn total_rates(&self) -> Rates {
        self.rates.as_ref().and_then(|it| it.total).unwrap_or_default()
    }

    /// Replaces them.
    pub fn set_total_rates(&mut self, rates: Rates) {
        if rates != self.total_rates() {
            self.rates.get_or_insert_default().total = rates.if_any();
        }
    }

    /// The limits that are assigned to a client.
    #[must_use]
    pub fn client_rates(&self, description: &str) -> Option<Rates> {
        self.rates.as_ref()?.clients.iter().find(|it| it.description == description)?.rates
    }

    /// Replaces them.
    pub fn set_client_rates(&mut self, description: &str, rates: Rates) {
        let clients = &mut self.rates.get_or_insert_default().clients;
        clients.retain(|it| it.description != description);
        clients.extend(rates.if_any().map(|it| ClientRates { description: description.to_owned(), rates: Some(it) }));
    }
}
