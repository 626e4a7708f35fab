//! Panics that must end a mount's worker, and those that must not.

use crate::cluster::Cluster;
use crate::scenarios::{config, create};
use holdfast_client::FileSystem;
use holdfast_client::runtime::{Runtime, Work};
use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

thread_local! {
    /// The method of the runtime that panics once.
    static FAULT: Cell<&'static str> = const { Cell::new("") };
    static IS_FATAL: Cell<bool> = const { Cell::new(false) };
}

fn enter(method: &str) {
    assert!(FAULT.get() != method, "injected into {}", FAULT.take());
}

struct Faulty(Instant);

impl Runtime for Faulty {
    fn now(&self) -> Duration {
        enter("now");
        self.0.elapsed()
    }

    fn wall_ns(&self) -> i64 {
        1
    }

    fn spawn(&self, work: Work) {
        tokio::spawn(work);
    }

    fn sleep(&self, duration: Duration) -> Work {
        enter("sleep");
        Box::pin(sleep(duration))
    }
}

async fn mount() -> FileSystem {
    holdfast_client::handover::on_fatal_panic(|| IS_FATAL.set(true));
    let (cluster, runtime) = (Cluster::new(1, 1 << 30), Arc::new(Faulty(Instant::now())));
    FileSystem::mount_in(runtime, config("a"), &cluster.volume(), Arc::new(cluster), 1).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_panic_under_the_lock_of_the_core_is_fatal() {
    let fs = mount().await;
    let caller = tokio::spawn(async move {
        FAULT.set("now");
        fs.sync_all().await
    });
    assert!(caller.await.is_err() && IS_FATAL.get());
}

#[tokio::test(start_paused = true)]
async fn a_panic_of_the_timer_is_fatal() {
    let _fs = mount().await;
    FAULT.set("sleep");
    sleep(Duration::from_secs(2)).await;
    assert!(IS_FATAL.get());
}

#[tokio::test(start_paused = true)]
async fn a_panic_of_a_caller_only_abandons_its_operation() {
    let fs = mount().await;
    let other = fs.clone();
    let caller = tokio::spawn(async move {
        tokio::select! {
            biased;
            _ = create(&other, "abandoned") => {}
            () = async { panic!("injected") } => {}
        }
    });
    assert!(caller.await.is_err() && !IS_FATAL.get());
    create(&fs, "next").await;
}
