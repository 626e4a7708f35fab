//! The one interface of everything that a host runs, and the two ways to run it: in a group, or as a process of its own.

use std::io::Write as _;
use std::net::SocketAddr;

use anyhow::{Context as _, Result, bail, ensure};
use futures::future::BoxFuture;
use holdfast_control::Stop;
use holdfast_process::readiness;
use holdfast_process::signals::Signals;
use holdfast_security::Keyring;
use holdfast_serving::Address;
use holdfast_serving::metrics::Endpoint;
use serde_json::Value;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::roles::Refused;

/// A role, a gateway or a scheduled job, with checked settings.
pub trait Service: Send + Sync {
    /// Its name in messages.
    fn title(&self) -> String;

    /// Where it listens.
    fn address(&self) -> Option<Address> {
        None
    }

    /// Its current credential.
    fn keyring(&self) -> Result<Keyring>;

    /// Whether its stop flushes writes, which can take long.
    fn flushes(&self) -> bool {
        false
    }

    /// Starts, tells `context` when it is ready, and serves until the context's stop. It must then return within a deadline of its
    /// own. It may be called again after a failure.
    fn serve<'a>(&'a self, context: &'a Context) -> BoxFuture<'a, Result<()>>;
}

/// Connects a running service with its process.
#[derive(Clone)]
pub struct Context {
    pub(crate) stop: Stop,
    pub(crate) json: bool,
    is_settled: watch::Sender<bool>,
}

impl Context {
    pub(crate) fn new(stop: Stop, json: bool) -> Self {
        Self { stop, json, is_settled: watch::Sender::new(false) }
    }

    /// Prints the ready line. `value` has the fields of this kind of service.
    pub(crate) fn ready(&self, role: &str, mut value: Value, text: String) {
        (value["ready"], value["role"], value["pid"]) = (true.into(), role.into(), std::process::id().into());
        say(if self.json { value.to_string() } else { text });
        self.settle();
    }

    /// The process's readiness no longer waits for this service.
    pub(crate) fn settle(&self) {
        self.is_settled.send_replace(true);
    }

    pub(crate) fn is_settled(&self) -> bool {
        *self.is_settled.borrow()
    }

    pub(crate) async fn settled(&self) {
        let _ = self.is_settled.subscribe().wait_for(|it| *it).await;
    }
}

/// A standard output that fails is no reason to stop.
pub(crate) fn say(line: impl std::fmt::Display) {
    let _ = writeln!(std::io::stdout(), "{line}");
}

/// Services that start and stop together.
#[derive(Default)]
pub(crate) struct Group {
    running: JoinSet<Result<()>>,
    contexts: Vec<Context>,
    stops: Vec<watch::Sender<()>>,
}

impl Group {
    pub(crate) fn start(services: impl IntoIterator<Item = impl Service + 'static>, json: bool) -> Self {
        let mut group = Self::default();
        services.into_iter().for_each(|service| group.add(service, json));
        group
    }

    pub(crate) fn add(&mut self, service: impl Service + 'static, json: bool) {
        let (sender, stop) = Stop::channel();
        let context = self.contexts.push_mut(Context::new(stop, json)).clone();
        self.stops.push(sender);
        self.running.spawn(async move {
            let ended = service.serve(&context).await;
            // After any other failure the group is never ready.
            if ended.as_ref().is_err_and(anyhow::Error::is::<Refused>) {
                context.settle();
            }
            ended
        });
    }

    /// Completes when each service is ready or is done without.
    pub(crate) fn settled(&self) -> BoxFuture<'static, ()> {
        let contexts = self.contexts.clone();
        Box::pin(async move { _ = futures::future::join_all(contexts.iter().map(Context::settled)).await })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.running.is_empty()
    }

    /// The result of the next service that ends. May be cancelled.
    pub(crate) async fn next_ended(&mut self) -> Option<Result<()>> {
        Some(self.running.join_next().await?.context("a service exited unexpectedly").flatten())
    }

    /// Waits for all services, and fails with all their errors.
    pub(crate) async fn stop(mut self) -> Result<()> {
        self.stops.clear();
        let mut failures = Vec::new();
        while let Some(ended) = self.next_ended().await {
            failures.extend(ended.err().map(|error| format!("{error:#}")));
        }
        ensure!(failures.is_empty(), "{}", failures.join("; "));
        Ok(())
    }
}

/// Serves the process's metrics with a service's credential.
pub async fn serve_metrics(service: &dyn Service, listen: Option<SocketAddr>, is_open: bool) -> Result<()> {
    let Some(listen) = listen else { return Ok(()) };
    Ok(Endpoint { keyring: service.keyring()?, is_open, cluster: None }.start(listen).await?)
}

/// Runs one service until a signal or its failure.
pub async fn run(service: &dyn Service, json: bool) -> Result<()> {
    let (mut signals, (running, stop)) = (Signals::listen()?, Stop::channel());
    let context = Context::new(stop, json);
    let second_signal = async {
        tokio::select! {
            () = context.settled() => {
                readiness::ready();
                signals.next().await;
            }
            () = signals.next() => {}
        }
        readiness::stopping();
        if !service.flushes() {
            holdfast_process::logging::hide_session_warnings();
        }
        drop(running);
        if service.flushes() { signals.next().await } else { std::future::pending().await }
    };
    tokio::select! {
        served = service.serve(&context) => served,
        () = second_signal => bail!("aborted by a second signal; unflushed writes may be lost"),
    }
}
