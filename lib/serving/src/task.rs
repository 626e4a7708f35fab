//! Starts tokio tasks through boxes. tokio compiles its task machinery four times for each type of future or closure.

use std::any::Any;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::runtime::Handle;
use tokio::task::{JoinError, JoinHandle};

/// A boxed future. Spawning it costs one allocation more than spawning the future itself.
pub type Boxed<T = ()> = Pin<Box<dyn Future<Output = T> + Send>>;

type Output = Box<dyn Any + Send>;

/// As [`Handle::spawn`].
#[inline(never)]
pub fn spawn(runtime: &Handle, work: Boxed) -> JoinHandle<()> {
    runtime.spawn(work)
}

/// As [`tokio::task::spawn_blocking`]: the work starts at once, and goes on if the result is dropped.
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Blocking<T> {
    Blocking(start_blocking(Box::new(move || Box::new(work()))), PhantomData)
}

#[inline(never)]
fn start_blocking(work: Box<dyn FnOnce() -> Output + Send>) -> JoinHandle<Output> {
    tokio::task::spawn_blocking(work)
}

/// The result of [`spawn_blocking`].
pub struct Blocking<T>(JoinHandle<Output>, PhantomData<fn() -> T>);

impl<T: 'static> Future for Blocking<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(context).map_ok(|output| *output.downcast().expect("the closure returned a `T`"))
    }
}
