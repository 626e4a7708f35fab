//! Delays calls for the rate limits, before they enter the core. Flushes, keep-alives and watches never wait here.
//!
//! A delayed request of the kernel holds locks that an invalidation may need, and slots that other requests with such locks need.
//! So all calls pass while an invalidation is blocked, and later ones pay for them.

use super::callers::user;
use super::{Inner, Running, Shell};
use crate::core::rate_limits::{Cost, Ticket};
use crate::kernel::Invalidation;
use crate::runtime::within;
use holdfast_metrics::{Layer, Stopwatch};
use std::pin::pin;
use std::sync::Weak;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

/// An invalidation that takes longer is considered blocked.
const BLOCKED_AFTER: Duration = Duration::from_millis(10);
/// A waiting call looks this often for a new limit, and for the mount's own notifications.
const LOOK_INTERVAL: Duration = Duration::from_millis(50);
/// Looks in a row after which a read yields to such a notification. Some of those are awaited for only a second (decision 24).
const NOTIFYING_LOOKS_MAX: u32 = 3;

#[derive(Default)]
pub(super) struct Limiter {
    /// These two save a client the core's lock while it has no limits, and counts no calls.
    is_limited: AtomicBool,
    is_metered: AtomicBool,
    exemptions_count: AtomicUsize,
    exempted: Notify,
}

/// No call is delayed until this is dropped.
pub(crate) struct Exemption<'a>(&'a Limiter);

impl Drop for Exemption<'_> {
    fn drop(&mut self) {
        self.0.exemptions_count.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Running<'_> {
    pub(crate) fn has_ended_at_once(&self) -> bool {
        self.ended.is_some()
    }
}

impl Shell {
    pub(super) fn publish_limits(&self, inner: &mut Inner) {
        inner.rate_gauges.set(inner.core.rate_limiter.limits());
        self.limiter.is_limited.store(inner.core.rate_limiter.is_limited(), Ordering::Relaxed);
        self.limiter.is_metered.store(inner.core.meter.is_on(), Ordering::Relaxed);
    }

    pub(crate) fn set_own_limits(&self, limits: [u64; 3]) {
        self.inner.with(|inner| {
            inner.core.rate_limiter.set_own(limits.into(), self.now());
            self.publish_limits(inner);
        });
    }

    pub(crate) fn is_limited(&self) -> bool {
        self.limiter.is_limited.load(Ordering::Relaxed)
    }

    pub(crate) fn is_metered(&self) -> bool {
        self.limiter.is_metered.load(Ordering::Relaxed)
    }

    pub(crate) fn exempt(&self) -> Exemption<'_> {
        self.limiter.exemptions_count.fetch_add(1, Ordering::SeqCst);
        self.limiter.exempted.notify_waiters();
        Exemption(&self.limiter)
    }

    /// Charges a call, and waits for its turn.
    pub(crate) async fn pace(&self, operation: &'static str, cost: Cost) {
        let ticket = self.with(|core, now| core.rate_limiter.charge(user(), cost, now));
        let (mut measuring, mut looks_count, is_read) = (None, 0, operation == "read");
        while looks_count < NOTIFYING_LOOKS_MAX {
            let exempted = self.limiter.exempted.notified();
            let Some(delay) = self.delay_of(&ticket) else { return };
            measuring.get_or_insert_with(|| Stopwatch::start(Layer::RateLimit, operation));
            within(&*self.runtime, delay.min(LOOK_INTERVAL), exempted).await;
            let may_block = is_read && self.kernel.get().and_then(Weak::upgrade).is_some_and(|it| it.is_notifying());
            looks_count = if may_block { looks_count + 1 } else { 0 };
        }
    }

    /// For an operation that the cache has answered.
    pub(crate) fn refund_operation(&self) {
        self.with(|core, _| core.rate_limiter.refund_operation(user()));
    }

    fn delay_of(&self, ticket: &Ticket) -> Option<Duration> {
        let delay = self.with(|core, now| core.rate_limiter.delay(ticket, now));
        (!delay.is_zero() && self.limiter.exemptions_count.load(Ordering::SeqCst) == 0).then_some(delay)
    }

    /// Awaits an invalidation for which another client may be waiting.
    pub(super) async fn unblocked(&self, what: &Invalidation, invalidating: impl Future<Output = bool>) -> bool {
        let begins_in = match what {
            // It takes no lock that a request holds.
            Invalidation::Attributes { .. } => return invalidating.await,
            Invalidation::Name { names_directory: true, digested_in, .. } => *digested_in,
            _ => Duration::ZERO,
        };
        let mut invalidating = pin!(invalidating);
        if self.is_limited()
            && let Some(is_dropped) = within(&*self.runtime, begins_in + BLOCKED_AFTER, invalidating.as_mut()).await
        {
            return is_dropped;
        }
        let _exemption = self.exempt();
        invalidating.await
    }
}
