//! A worker's connection to its keeper. If it breaks, the worker exits without cleaning up: another one may be serving.

use anyhow::{Result, bail};

use crate::mounting::Descriptors;
use crate::processes::channel::Channel;
use crate::processes::protocol::{Order, Report, Start};

pub(super) struct Link(Channel);

impl Link {
    /// Also returns the first order and its descriptors.
    pub(super) async fn open() -> Result<(Self, Start, Descriptors)> {
        let channel = Channel::to_parent()?;
        let (Order::Start(start), attached) = channel.receive().await? else { bail!("unexpected first order") };
        Ok((Self(channel), start, attached))
    }

    pub(super) fn report(&self, report: Report) {
        self.report_with(report, &Descriptors::default());
    }

    pub(super) fn report_with(&self, report: Report, attached: &Descriptors) {
        self.0.send_with(report, attached).unwrap_or_else(|error| exit(&error));
    }

    /// May be cancelled.
    pub(super) async fn next(&self) -> (Order, Descriptors) {
        loop {
            match self.0.receive().await.unwrap_or_else(|error| exit(&error)) {
                (Order::Log, attached) => {
                    attached.named(Descriptors::LOG).for_each(|log| _ = nix::unistd::dup2_stderr(log))
                }
                order => return order,
            }
        }
    }

    /// Waits for the next signal to the keeper.
    pub(super) async fn stop(&self) {
        while !matches!(self.next().await.0, Order::Stop) {}
    }
}

fn exit(error: &std::io::Error) -> ! {
    tracing::error!(%error, "the connection to the keeper is lost");
    std::process::exit(1)
}
