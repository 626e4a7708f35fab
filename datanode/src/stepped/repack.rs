//! Repacking of chunks by a stepped datanode: its caller carries reads and puts to other nodes, and their answers back.

use std::time::Duration;

use bytes::Bytes;
use holdfast_common::Nonce;
use holdfast_proto::data::{PutShardResponse, ReadShardsResponse, RepackRequest, RepackResponse};
use holdfast_transport::Refusal;

use super::SteppedDatanode;
use crate::protocol::Denied;
use crate::rebuild::SourceRead;
use crate::repack::{self, Repack, ShardPut, Work};

/// A request to repack chunks, under way: [`SteppedDatanode::begin_repack`] makes it, then [`Self::next`] is called, and again after each
/// answer, until a step has the response. It belongs to the node's process, and is dropped with it.
pub struct SteppedRepack(Result<Repack, Denied>);

/// One step of a repacking. With neither reads, puts nor a response it waits for answers.
#[derive(Clone, Debug, Default)]
pub struct RepackStep {
    /// To be sent now. [`SteppedRepack::answered`] wants to know what became of each.
    pub reads: Vec<SourceRead>,
    /// To be sent now. [`SteppedRepack::stored`] wants to know what became of each.
    pub puts: Vec<ShardPut>,
    /// The answer to the request as a whole: it has ended.
    pub response: Option<RepackResponse>,
}

impl SteppedDatanode {
    /// Begins to repack chunks. `nonce` must differ between runs of an order.
    ///
    /// # Errors
    /// The request as a whole makes no sense; the transport answers it with an error.
    pub fn begin_repack(
        &mut self,
        now: Duration,
        request: RepackRequest,
        nonce: Nonce,
    ) -> Result<SteppedRepack, Refusal> {
        self.clock.set(now);
        Repack::plan(request, &self.judge, nonce).map(SteppedRepack)
    }
}

impl SteppedRepack {
    /// Goes on as far as it can without further answers.
    pub fn go_on(&mut self) -> RepackStep {
        let mut step = RepackStep::default();
        let repack = match &mut self.0 {
            Ok(repack) => repack,
            Err(denied) => {
                step.response = Some(repack::denial(denied.clone()));
                return step;
            }
        };
        for work in repack.next() {
            match work {
                Work::Read(read) => step.reads.push(read),
                Work::Encode(job) => step.puts = repack.encoded(job.run()),
            }
        }
        step.response = repack.has_ended().then(|| repack.answer());
        step
    }

    /// The answer to a read, with its body; `None` if none came within its time. A second answer changes nothing.
    pub fn answered(&mut self, ticket: u64, answer: Option<(ReadShardsResponse, Bytes)>) {
        if let Ok(repack) = &mut self.0 {
            repack.came(ticket, answer);
        }
    }

    /// The answer to a put; `None` if none came within its time. A second answer changes nothing.
    pub fn stored(&mut self, shard: u8, answer: Option<&PutShardResponse>) {
        if let Ok(repack) = &mut self.0 {
            repack.stored(shard, answer);
        }
    }
}
