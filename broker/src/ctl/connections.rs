//! Closes client connections.

use serde_json::Value as Json;

use super::{
    CtlError,
    api::{ApiClient, Response, encoded, path},
};

pub(super) async fn close(api: &ApiClient<'_>, name: &str, reason: Option<&str>) -> Result<Json, CtlError> {
    api.call("DELETE", &close_path(name, reason), None).await
}

/// Closes all connections to a virtual host. Tries every connection before it reports a failure.
pub(super) async fn close_all(api: &ApiClient<'_>, vhost: &str, reason: Option<&str>) -> Result<(), CtlError> {
    let all = api.get(&path(&["vhosts", vhost, "connections"])).await?;
    let names: Vec<&str> = all.as_array().into_iter().flatten().filter_map(|it| it["name"].as_str()).collect();
    close_each(&names, async |name| api.request("DELETE", &close_path(name, reason), None).await).await
}

async fn close_each(names: &[&str], close: impl AsyncFn(&str) -> Result<Response, CtlError>) -> Result<(), CtlError> {
    let mut failures = Vec::new();
    for name in names {
        match close(name).await {
            // 404: the client has disconnected since it was listed.
            Ok(Response { status: 200..300 | 404, .. }) => {}
            Ok(response) => failures.push((name, response.to_error())),
            Err(error) => failures.push((name, error)),
        }
    }
    let failed = failures.len();
    let Some((name, cause)) = failures.into_iter().next() else { return Ok(()) };
    Err(CtlError::ConnectionsStillOpen { failed, all: names.len(), first: (*name).to_owned(), cause: Box::new(cause) })
}

fn close_path(name: &str, reason: Option<&str>) -> String {
    path(&["connections", name]) + &reason.map_or_else(String::new, |reason| format!("?reason={}", encoded(reason)))
}

#[cfg(test)]
mod tests {
    use warren::operator::Reply;

    use super::*;

    #[tokio::test]
    async fn closing_fails_unless_every_connection_is_closed_or_already_gone() {
        let respond = async |name: &str| match name {
            "open" => Ok(Response { status: 204, body: Json::Null }),
            "gone" => Ok(Response { status: 404, body: Json::Null }),
            "refused" => Ok(Response { status: 503, body: Json::Null }),
            _ => Err(CtlError::UnexpectedReply(Box::new(Reply::Later("busy".to_owned())))),
        };
        assert!(close_each(&["open", "gone"], respond).await.is_ok());
        assert_eq!(
            close_each(&["refused", "open", "unreachable"], respond).await.unwrap_err().to_string(),
            "cannot close 2 of 3 connections ('refused': status 503): run the command again"
        );
    }
}
