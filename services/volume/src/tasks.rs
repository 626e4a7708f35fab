//! Runs lists and trees of tasks concurrently within one future. Nothing recurses, so trees may have any depth.

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use holdfast_common::limits::SESSION_IN_FLIGHT_MAX;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Leaves most of a session's requests to commits and maps.
const RUNNING_MAX: usize = SESSION_IN_FLIGHT_MAX / 4;

/// The remaining work of a task.
pub struct Rest<T> {
    /// The last one starts first.
    pub children: Vec<T>,
    /// Starts when the children and all their descendants have ended.
    pub then: Option<T>,
}

impl<T> Rest<T> {
    /// The task is complete.
    pub const NONE: Self = Self { children: Vec::new(), then: None };
}

struct Join<T> {
    left_count: usize,
    then: Option<T>,
    parent: u64,
}

/// Depth first, which keeps it short. Each task has the key of the join that waits for it, or 0.
struct Agenda<T, K> {
    ready: BTreeMap<(K, Reverse<u64>), (u64, T)>,
    rank: fn(&T) -> K,
    joins: BTreeMap<u64, Join<T>>,
    last_key: u64,
}

impl<T, K: Ord> Agenda<T, K> {
    fn add(&mut self, parent: u64, tasks: impl IntoIterator<Item = T>) {
        for task in tasks {
            self.last_key += 1;
            self.ready.insert(((self.rank)(&task), Reverse(self.last_key)), (parent, task));
        }
    }

    fn finish(&mut self, mut parent: u64, Rest { children, mut then }: Rest<T>) {
        if !children.is_empty() {
            self.last_key += 1;
            self.joins.insert(self.last_key, Join { left_count: children.len(), then, parent });
            return self.add(self.last_key, children);
        }
        while then.is_none() {
            let Some(join) = self.joins.remove(&parent) else { return };
            if join.left_count > 1 {
                self.joins.insert(parent, Join { left_count: join.left_count - 1, ..join });
                return;
            }
            (parent, then) = (join.parent, join.then);
        }
        self.add(parent, then);
    }
}

/// Runs the tasks and all that they leave. The first failure cancels the others.
pub async fn walk<T, E, F: Future<Output = Result<Rest<T>, E>>>(first: Vec<T>, run: impl Fn(T) -> F) -> Result<(), E> {
    walk_by(first, |_| (), run).await
}

/// As [`walk`], but of the tasks that can start, the one with the lowest rank does.
pub async fn walk_by<T, K: Ord, E, F: Future<Output = Result<Rest<T>, E>>>(
    first: Vec<T>,
    rank: fn(&T) -> K,
    run: impl Fn(T) -> F,
) -> Result<(), E> {
    let mut agenda = Agenda { ready: BTreeMap::new(), rank, joins: BTreeMap::new(), last_key: 0 };
    agenda.add(0, first.into_iter().rev());
    let mut running = FuturesUnordered::new();
    loop {
        while running.len() < RUNNING_MAX
            && let Some((_, (parent, task))) = agenda.ready.pop_first()
        {
            let work = run(task);
            running.push(async move { (parent, work.await) });
        }
        let Some((parent, rest)) = running.next().await else { return Ok(()) };
        agenda.finish(parent, rest?);
    }
}

/// The results for all items, in any order.
pub async fn each<T, R, E, F: Future<Output = Result<R, E>>>(
    mut items: Vec<T>,
    run: impl Fn(T) -> F,
) -> Result<Vec<R>, E> {
    let (mut results, mut running) = (Vec::new(), FuturesUnordered::new());
    loop {
        while let Some(item) = items.pop_if(|_| running.len() < RUNNING_MAX) {
            running.push(run(item));
        }
        let Some(result) = running.next().await else { return Ok(results) };
        results.push(result?);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;
    use std::cell::RefCell;

    #[test]
    fn a_deep_tree_is_finished_from_the_bottom() {
        const DEPTH: i32 = 50_000;
        let order = RefCell::new(Vec::new());
        let run = |level: i32| {
            order.borrow_mut().extend((level < 0).then_some(level));
            let rest = match level {
                1..=DEPTH => Rest { children: vec![0, level + 1, 0], then: (level % 2 == 0).then_some(-level) },
                _ => Rest::NONE,
            };
            async { Ok::<_, ()>(rest) }
        };
        walk(vec![1], run).now_or_never().unwrap().unwrap();
        assert!(order.into_inner().into_iter().eq((-DEPTH..0).step_by(2)));
    }
}
