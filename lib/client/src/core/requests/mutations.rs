//! The mutations that await their replies.

use super::{Body, Requests};
use holdfast_proto::meta::mutation;

impl<A> Requests<A> {
    pub(crate) fn has_mutations(&self) -> bool {
        self.requests.iter().any(|(_, request)| matches!(request.body, Body::Mutation(_)))
    }

    /// The mutations of this session that the table may have applied, with their sequence numbers.
    pub(crate) fn sent_mutations(&self) -> impl Iterator<Item = (u64, &mutation::Op)> {
        let own = self.requests.values().filter(|request| Some(request.session) == self.session);
        own.filter_map(|request| match &request.body {
            Body::Mutation(op) => Some((request.sequence?, op)),
            Body::Question(..) => None,
        })
    }
}
