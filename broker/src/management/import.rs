//! Handles `POST /api/definitions`.

use serde_json::json;

use super::{
    Definitions, DefinitionsError, Management,
    changes::no_content,
    definitions::{ApplyError, apply},
    request::ApiRequest,
    response::ApiResponse,
};
use crate::{platform::Platform, routing::ROOT};

impl<P: Platform> Management<P> {
    /// Answers 204 once everything is imported, or 200 with the entries that `skip-unsupported=true` left out.
    pub(super) async fn import(&self, request: &ApiRequest, vhost: Option<&str>) -> Result<ApiResponse, ApiResponse> {
        let body = if request.body().is_empty() { b"{}" } else { request.body() };
        let definitions = match vhost {
            Some(vhost) => Definitions::parse_into(body, vhost),
            None => Definitions::parse_supported(body, ROOT),
        };
        let refuse = |error: DefinitionsError| ApiResponse::bad_request(error.to_string());
        let mut definitions = definitions.map_err(refuse)?;
        // `apply` has a timeout for each batch, so only these preparation steps need a timeout here.
        let prepared = async {
            self.cluster.catch_up().await;
            if let Some(vhost) = vhost.filter(|vhost| !self.cluster.meta().has_vhost(vhost)) {
                return Err(ApiResponse::bad_request(format!("there is no virtual host '{}'", vhost.escape_debug())));
            }
            definitions.resolve_on(&self.server);
            if !request.flag("skip-unsupported") {
                definitions.check_none_skipped().map_err(refuse)?;
            }
            for user in definitions.user_names() {
                self.preserve_permissions(user).await?;
            }
            Ok(())
        };
        tokio::select! {
            biased;
            prepared = prepared => prepared?,
            () = self.cluster.platform().sleep(super::REQUEST_TIMEOUT) => {
                return Err(ApiResponse::unavailable("the import did not start: the cluster has no majority"));
            }
        }
        match apply(&definitions, &self.cluster).await {
            Ok(()) if definitions.skipped().is_empty() => Ok(no_content()),
            Ok(()) => {
                Ok(ApiResponse::json(&json!({"skipped": definitions.skipped(), "warnings": definitions.warnings()})))
            }
            Err(ApplyError::Refused(lines)) => Err(ApiResponse::bad_request(format!(
                "the import is incomplete, because the cluster refused these entries:\n  {}",
                lines.join("\n  ")
            ))),
            Err(ApplyError::Stalled { done, total, timeout }) => Err(ApiResponse::unavailable(&format!(
                "the import is incomplete: no progress for {timeout:?} after {done} of {total} entries. Run `warren \
                 ctl check`, then import the file again"
            ))),
        }
    }
}
