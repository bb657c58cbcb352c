//! Runs many futures concurrently on one task.

use std::{future::poll_fn, task::Poll};

/// Awaits all `futures` and returns their results in order. They are also polled in order, which keeps simulations
/// deterministic.
pub(super) async fn join_all<F: Future>(futures: impl Iterator<Item = F>) -> Vec<F::Output> {
    let mut running: Vec<_> = futures.map(Box::pin).enumerate().collect();
    let mut results: Vec<_> = running.iter().map(|_| None).collect();
    poll_fn(|context| {
        running.retain_mut(|(index, future)| {
            future.as_mut().poll(context).map(|result| results[*index] = Some(result)).is_pending()
        });
        if running.is_empty() { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    results.into_iter().flatten().collect()
}
