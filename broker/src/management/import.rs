//! Handles `POST /api/definitions`.

use serde_json::json;

use super::{
    Definitions, Management,
    answer::Answer,
    changes::done,
    definitions::{ApplyError, apply},
    request::Asked,
};
use crate::{platform::Platform, routing::ROOT};

impl<P: Platform> Management<P> {
    /// Answers 204 once everything is imported, or 200 with the entries that `skip-unsupported=true` left out.
    pub(super) async fn import(&self, asked: &Asked, vhost: Option<&str>) -> Result<Answer, Answer> {
        let body = if asked.body().is_empty() { b"{}" } else { asked.body() };
        let definitions = match vhost {
            Some(vhost) => Definitions::read_into(body, vhost),
            None => Definitions::read_supported(body, ROOT),
        };
        let mut definitions = definitions.map_err(Answer::bad_request)?;
        // `apply` has a timeout for each batch, so only these preparation steps need a timeout here.
        let prepared = async {
            self.cluster.catch_up().await;
            if let Some(vhost) = vhost.filter(|vhost| !self.cluster.meta().has_vhost(vhost)) {
                return Err(Answer::bad_request(format!("there is no virtual host '{}'", vhost.escape_debug())));
            }
            definitions.resolve_on(&self.server);
            if !asked.flag("skip-unsupported") {
                definitions.require_all().map_err(Answer::bad_request)?;
            }
            for user in definitions.user_names() {
                self.keep_rights(user).await?;
            }
            Ok(())
        };
        tokio::select! {
            biased;
            prepared = prepared => prepared?,
            () = self.cluster.platform().sleep(super::PATIENCE) => {
                return Err(Answer::unavailable("the import did not start: the cluster has no majority"));
            }
        }
        match apply(&definitions, &self.cluster).await {
            Ok(()) if definitions.skipped().is_empty() => Ok(done()),
            Ok(()) => Ok(Answer::json(&json!({"skipped": definitions.skipped(), "warnings": definitions.warnings()}))),
            Err(ApplyError::Refused(lines)) => Err(Answer::bad_request(format!(
                "the import is incomplete, because the cluster refused these entries:\n  {}",
                lines.join("\n  ")
            ))),
            Err(ApplyError::Stalled { done, total, timeout }) => Err(Answer::unavailable(&format!(
                "the import is incomplete: no progress for {timeout:?} after {done} of {total} entries. Run `warren \
                 ctl check`, then import the file again"
            ))),
        }
    }
}
