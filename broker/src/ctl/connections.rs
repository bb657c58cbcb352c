//! Closes client connections.

use serde_json::Value as Json;

use super::{
    api::{self, ApiClient, encoded, path},
    table::printable,
};

pub(super) async fn close(api: &ApiClient<'_>, name: &str, reason: Option<&str>) -> Result<Json, String> {
    api.call("DELETE", &close_path(name, reason), None).await
}

/// Closes all connections to a virtual host. Tries every connection before it reports a failure.
pub(super) async fn close_all(api: &ApiClient<'_>, vhost: &str, reason: Option<&str>) -> Result<(), String> {
    let all = api.get(&path(&["vhosts", vhost, "connections"])).await?;
    let names: Vec<&str> = all.as_array().into_iter().flatten().filter_map(|it| it["name"].as_str()).collect();
    close_each(&names, async |name| api.request("DELETE", &close_path(name, reason), None).await).await
}

async fn close_each(names: &[&str], close: impl AsyncFn(&str) -> Result<(u16, Json), String>) -> Result<(), String> {
    let mut failures = Vec::new();
    for name in names {
        match close(name).await {
            // 404: the client has disconnected since it was listed.
            Ok((200..300 | 404, _)) => {}
            Ok((status, response)) => failures.push((name, api::reason(status, &response))),
            Err(error) => failures.push((name, error)),
        }
    }
    let Some((name, error)) = failures.first() else { return Ok(()) };
    let failed = failures.len();
    let all = names.len();
    let name = printable(name);
    Err(format!("cannot close {failed} of {all} connections ('{name}': {error}): run the command again"))
}

fn close_path(name: &str, reason: Option<&str>) -> String {
    path(&["connections", name]) + &reason.map_or_else(String::new, |reason| format!("?reason={}", encoded(reason)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn closing_fails_unless_every_connection_is_closed_or_already_gone() {
        let respond = async |name: &str| match name {
            "open" => Ok((204, Json::Null)),
            "gone" => Ok((404, Json::Null)),
            "refused" => Ok((503, Json::Null)),
            _ => Err("no reply".to_owned()),
        };
        assert_eq!(close_each(&["open", "gone"], respond).await, Ok(()));
        assert_eq!(
            close_each(&["refused", "open", "unreachable"], respond).await.unwrap_err(),
            "cannot close 2 of 3 connections ('refused': status 503): run the command again"
        );
    }
}
