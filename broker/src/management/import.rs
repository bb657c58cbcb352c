//! `POST /api/definitions`, and the pipelining that every import uses.

use std::{future::poll_fn, task::Poll};

use serde_json::json;

use super::{Definitions, Management, answer::Answer, changes::done, request::Asked};
use crate::platform::Platform;

impl<P: Platform> Management<P> {
    /// Answers 204 once everything is imported, or 200 with the entries that `skip-unsupported=true` left out.
    pub(super) async fn import(&self, asked: &Asked, vhost: Option<&str>) -> Result<Answer, Answer> {
        let body = if asked.body().is_empty() { b"{}" } else { asked.body() };
        let (definitions, skipped) =
            Definitions::read_for(body, vhost, asked.flag("skip-unsupported")).map_err(Answer::bad_request)?;
        // The steps before the first batch have no timeout of their own.
        let prepared = async {
            self.cluster.catch_up().await;
            for user in definitions.user_names() {
                self.keep_rights(user).await?;
            }
            Ok::<_, Answer>(())
        };
        tokio::select! {
            biased;
            prepared = prepared => prepared?,
            () = self.cluster.platform().sleep(super::PATIENCE) => {
                return Err(Answer::unavailable("the import did not start: the cluster has no majority"));
            }
        }
        definitions.apply(&self.cluster, false).await.map_err(|refusal| Answer::bad_request(refusal.text))?;
        Ok(if skipped.is_empty() { done() } else { Answer::json(&json!({ "skipped": skipped })) })
    }
}

/// Runs futures concurrently, polling them in order. The results are in the order of completion.
pub(super) async fn join_all<F: Future>(futures: impl Iterator<Item = F>) -> Vec<F::Output> {
    let mut running: Vec<_> = futures.map(Box::pin).collect();
    let mut results = Vec::new();
    poll_fn(|context| {
        running.retain_mut(|future| future.as_mut().poll(context).map(|result| results.push(result)).is_pending());
        if running.is_empty() { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    results
}
