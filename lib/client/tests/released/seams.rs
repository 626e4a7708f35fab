//! The traits of 0c5b4da that a program implements or calls, and the free functions.

use crate::types::{implement, is};
use bytes::Bytes;
use holdfast_client::CallFailed;
use holdfast_client::kernel::{DIGESTION, Invalidation, Kernel, Paging};
use holdfast_client::network::{Call, Network};
use holdfast_client::runtime::{Runtime, Work, within};
use holdfast_common::InodeId;
use holdfast_proto::control::Volume;
use holdfast_proto::data::{
    PutShardRequest, PutShardResponse, ReadShardsRequest, ReadShardsResponse, ReserveSpaceRequest, ReserveSpaceResponse,
};
use holdfast_proto::meta::{MutateRequest, MutateResponse, ReadRequest, ReadResponse};
use std::fmt::Debug;
use std::future::pending;
use std::net::SocketAddr;
use std::pin::Pin;
use std::time::Duration;

/// Implements only the required methods.
struct Own;

fn call<T: 'static>() -> Pin<Box<dyn Future<Output = Result<T, CallFailed>> + Send>> {
    Box::pin(pending())
}

impl Network for Own {
    fn mutate(&self, _: SocketAddr, _: MutateRequest, _: Duration) -> Call<MutateResponse> {
        call()
    }

    fn read(&self, _: SocketAddr, _: ReadRequest, _: Duration) -> Call<ReadResponse> {
        call()
    }

    fn put(&self, _: SocketAddr, _: PutShardRequest, _: Bytes, _: Duration) -> Call<PutShardResponse> {
        call()
    }

    fn fetch(&self, _: SocketAddr, _: ReadShardsRequest, _: Duration) -> Call<(ReadShardsResponse, Bytes)> {
        call()
    }

    fn reserve(&self, _: SocketAddr, _: ReserveSpaceRequest, _: Duration) -> Call<ReserveSpaceResponse> {
        call()
    }

    fn volume(&self) -> Call<Volume> {
        call()
    }
}

impl Runtime for Own {
    fn now(&self) -> Duration {
        DIGESTION
    }

    fn wall_ns(&self) -> i64 {
        0
    }

    fn spawn(&self, _: Work) {}

    fn sleep(&self, _: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(pending())
    }
}

impl Kernel for Own {
    fn invalidate(&self, what: Invalidation) -> Pin<Box<dyn Future<Output = bool> + Send>> {
        match what {
            Invalidation::Attributes { inode, digested_in } => is::<(InodeId, Duration)>((inode, digested_in)),
            Invalidation::Name { directory, name, names_directory, digested_in } => {
                is::<(InodeId, Bytes, bool, Duration)>((directory, name, names_directory, digested_in));
            }
            Invalidation::Pages(inode) | Invalidation::Overwritten(inode) => is::<InodeId>(inode),
        }
        Box::pin(pending())
    }
}

async fn calls(runtime: &dyn Runtime, handle: &tokio::runtime::Handle, paging: Paging) -> Option<u8> {
    let (Paging::Keep | Paging::Drop | Paging::Bypass) = paging;
    implement!(Invalidation => Clone + Debug + Eq + Send);
    implement!(Paging => Copy + Debug + Eq + Send);
    holdfast_client::begin(handle, "operation", pending());
    runtime.begin(Box::pin(pending()));
    within(runtime, Duration::ZERO, pending()).await
}
