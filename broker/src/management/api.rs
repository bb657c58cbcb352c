//! Routes the paths of RabbitMQ's management API to their handlers.

use hyper::{Method, StatusCode};
use serde_json::json;

use super::{Management, listing::list_response, request::ApiRequest, response::ApiResponse};
use crate::{platform::Platform, routing::PolicyKey};

impl<P: Platform> Management<P> {
    /// Dispatches a request under `/api`.
    ///
    /// # Errors
    /// The error is also an HTTP response, so that handlers can return early with `?`.
    pub(super) async fn api(&self, request: &ApiRequest, path: &[&str]) -> Result<ApiResponse, ApiResponse> {
        if request.method == Method::GET || request.method == Method::HEAD {
            return self.read(request, path).await;
        }
        match (request.method.as_str(), path) {
            ("PUT", ["queues", vhost, name]) => self.declare_queue(request, vhost, name).await,
            ("DELETE", ["queues", vhost, name]) => self.delete_queue(request, vhost, name).await,
            ("DELETE", ["queues", vhost, name, "contents"]) => self.purge(request, vhost, name).await,
            ("POST", ["queues", vhost, name, "get"]) => self.get(request, vhost, name).await,
            ("POST", ["queues", vhost, name, "leader"]) => self.transfer_leader(request, vhost, name).await,
            ("PUT", ["exchanges", vhost, name]) => self.declare_exchange(request, vhost, name).await,
            ("DELETE", ["exchanges", vhost, name]) => self.delete_exchange(request, vhost, name).await,
            ("POST", ["exchanges", vhost, name, "publish"]) => self.publish(request, vhost, name).await,
            ("POST", ["bindings", vhost, "e", source, kind @ ("q" | "e"), destination]) => {
                self.bind(request, vhost, source, kind, destination).await
            }
            ("DELETE", ["bindings", vhost, "e", source, kind @ ("q" | "e"), destination, key]) => {
                self.unbind(request, vhost, source, kind, destination, key).await
            }
            ("PUT", ["vhosts", _]) if request.json()?["tracing"] == true => Err(ApiResponse::unsupported("tracing")),
            ("PUT", ["vhosts", name]) => self.add_vhost(request, name).await,
            ("POST", ["rebalance", "queues"]) => Ok(self.rebalance().await),
            ("DELETE", ["vhosts", name]) => self.delete_vhost(name).await,
            ("DELETE", ["connections", name]) => {
                if self.connection(name).await?["user"] != request.principal.user
                    && !request.principal.is_administrator()
                {
                    return Err(ApiResponse::not_authorised("Not administrator user"));
                }
                self.close_connection(name, close_reason(request)).await
            }
            ("DELETE", ["connections", "username", user]) => {
                if *user != request.principal.user && !request.principal.is_administrator() {
                    return Err(ApiResponse::not_authorised("Not administrator user"));
                }
                for name in self.connections_of(user).await.iter().filter_map(|it| it["name"].as_str()) {
                    // The client may have closed the connection meanwhile.
                    self.close_connection(name, close_reason(request)).await.ok();
                }
                Ok(ApiResponse::status(StatusCode::NO_CONTENT))
            }
            ("POST", ["nodes", name, service @ ("drain" | "revive")]) => self.drain(name, *service == "drain").await,
            // Used by `warren ctl authenticate-user`. HTTP clients can use `/api/whoami` instead.
            ("POST", ["users", name, "authenticate"]) => {
                let password = request.json()?["password"].as_str().unwrap_or_default().to_owned();
                match self.server.is_valid_login(name, password.as_bytes()).await {
                    true => Ok(ApiResponse::status(StatusCode::NO_CONTENT)),
                    false => Err(ApiResponse::bad_request(format!("that is not the password of '{name}'"))),
                }
            }
            ("PUT", ["cluster-name"]) => Err(ApiResponse::unsupported("way to rename the cluster")),
            ("PUT", ["users", name]) => self.put_user(request, name).await,
            ("POST", ["users"]) => self.add_user(request).await,
            ("DELETE", ["users", name]) if request.flag("keep-administrator") => {
                self.delete_user_unless_last_administrator(name).await
            }
            ("DELETE", ["users", name]) => self.delete_user(name).await,
            ("POST", ["users", "bulk-delete"]) => self.delete_users(request).await,
            ("PUT", ["permissions", vhost, user]) => self.set_permissions(request, vhost, user).await,
            ("DELETE", ["permissions", vhost, user]) => self.clear_permissions(vhost, user).await,
            ("PUT", ["topic-permissions", vhost, user]) => self.set_topic_permissions(request, vhost, user).await,
            ("DELETE", ["topic-permissions", vhost, user, exchange @ ..]) if exchange.len() < 2 => {
                self.clear_topic_permissions(vhost, user, exchange.first().copied()).await
            }
            ("PUT", [kind @ ("policies" | "operator-policies"), vhost, name]) => {
                self.put_policy(request, policy_key(kind, vhost, name)).await
            }
            ("DELETE", [kind @ ("policies" | "operator-policies"), vhost, name]) => {
                self.delete_policy(policy_key(kind, vhost, name)).await
            }
            ("POST", ["definitions", vhost @ ..]) if vhost.len() < 2 => {
                self.import(request, vhost.first().copied()).await
            }
            (_, ["global-parameters" | "parameters" | "vhost-limits" | "user-limits", ..]) => {
                Err(ApiResponse::unsupported("parameters and limits"))
            }
            _ => Err(ApiResponse::not_found()),
        }
    }

    async fn read(&self, request: &ApiRequest, path: &[&str]) -> Result<ApiResponse, ApiResponse> {
        let list = |mut items: Vec<serde_json::Value>| {
            items.retain(|item| request.principal.can_see(item, self.cluster.meta().access()));
            list_response(items, &request.query)
        };
        let found = |item: Option<serde_json::Value>| {
            item.map(|item| ApiResponse::json(&item)).ok_or_else(ApiResponse::not_found)
        };
        let visible = |item: Option<serde_json::Value>| match item {
            Some(item) if !request.principal.can_see(&item, self.cluster.meta().access()) => {
                Err(ApiResponse::not_authorised("Not monitor user"))
            }
            item => found(item),
        };
        match *path {
            ["overview"] => Ok(ApiResponse::json(&self.overview(&request.principal).await)),
            ["whoami"] => {
                Ok(ApiResponse::json(&json!({"name": request.principal.user, "tags": request.principal.tags})))
            }
            ["cluster-name"] => Ok(ApiResponse::json(&json!({"name": self.cluster_name()}))),
            ["nodes"] => list(self.nodes().await),
            ["nodes", "here"] => Ok(ApiResponse::json(&self.node_details().await)),
            ["nodes", "here", "activity"] => Ok(ApiResponse::json(&self.local_activity())),
            ["nodes", name] => found(self.nodes().await.into_iter().find(|node| node["name"] == name)),
            ["queues"] => list(self.requested_queues(request, None).await),
            ["queues", name @ "detailed"] if self.check_vhost(name).is_err() => list(self.queues(None, None).await),
            ["queues", vhost] => {
                self.check_vhost(vhost)?;
                list(self.requested_queues(request, Some(vhost)).await)
            }
            ["queues", vhost, name] => found(self.requested_queue(request, vhost, name).await),
            ["queues", vhost, name, "bindings"] => list(self.bindings(Some(vhost), |binding| {
                binding["destination_type"] == "queue" && binding["destination"] == name
            })),
            ["queues", vhost, name, "messages"] => self.peek(request, vhost, name).await,
            ["exchanges"] => list(self.exchanges(None)),
            ["exchanges", vhost] => {
                self.check_vhost(vhost)?;
                list(self.exchanges(Some(vhost)))
            }
            ["exchanges", vhost, name] => {
                let name = if name == DEFAULT_EXCHANGE { "" } else { name };
                found(self.exchanges(Some(vhost)).into_iter().find(|exchange| exchange["name"] == name))
            }
            ["exchanges", vhost, name, "bindings", "source"] => {
                list(self.bindings(Some(vhost), |binding| binding["source"] == name))
            }
            ["exchanges", vhost, name, "bindings", "destination"] => list(self.bindings(Some(vhost), |binding| {
                binding["destination_type"] == "exchange" && binding["destination"] == name
            })),
            ["bindings"] => list(self.bindings(None, |_| true)),
            ["bindings", vhost] => {
                self.check_vhost(vhost)?;
                list(self.bindings(Some(vhost), |_| true))
            }
            ["bindings", vhost, "e", source, kind @ ("q" | "e"), destination, ref key @ ..] if key.len() < 2 => {
                let kind = if kind == "q" { "queue" } else { "exchange" };
                let mut between = self.bindings(Some(vhost), |binding| {
                    binding["source"] == source
                        && binding["destination_type"] == kind
                        && binding["destination"] == destination
                });
                match key.first() {
                    None => list(between),
                    Some(key) => {
                        between.retain(|binding| binding["properties_key"] == *key);
                        found(between.pop())
                    }
                }
            }
            ["connections"] => list(self.connections().await),
            ["connections", name] => visible(Some(self.connection(name).await?)),
            ["connections", "username", user] if user != request.principal.user && !request.principal.can_monitor() => {
                Err(ApiResponse::not_authorised("Not monitor user"))
            }
            ["connections", "username", user] => list(self.connections_of(user).await),
            ["connections", name, "channels"] => {
                visible(Some(self.connection(name).await?))?;
                list(self.channels().await.into_iter().filter(|it| it["connection_details"]["name"] == name).collect())
            }
            ["vhosts", name, "connections"] => {
                list(self.connections().await.into_iter().filter(|it| it["vhost"] == name).collect())
            }
            ["vhosts", name, "channels"] => {
                list(self.channels().await.into_iter().filter(|it| it["vhost"] == name).collect())
            }
            ["channels"] => list(self.channels().await),
            ["channels", name] => visible(self.channels().await.into_iter().find(|it| it["name"] == name)),
            ["consumers"] => list(self.consumers().await),
            ["consumers", vhost] => {
                list(self.consumers().await.into_iter().filter(|it| it["queue"]["vhost"] == vhost).collect())
            }
            ["vhosts"] => {
                let access = |name: &serde_json::Value| {
                    let meta = self.cluster.meta();
                    request.principal.can_monitor()
                        || meta.access().may_enter(&request.principal.user, name.as_str().unwrap_or_default())
                };
                list(self.vhosts().await.into_iter().filter(|vhost| access(&vhost["name"])).collect())
            }
            ["vhosts", name] => found(self.vhosts().await.into_iter().find(|vhost| vhost["name"] == name)),
            ["users"] => list(self.users()),
            ["users", "without-permissions"] => {
                let permissions = self.permissions();
                let has_no_permissions =
                    |user: &serde_json::Value| !permissions.iter().any(|it| it["user"] == user["name"]);
                list(self.users().into_iter().filter(has_no_permissions).collect())
            }
            ["users", name] => found(self.users().into_iter().find(|user| user["name"] == name)),
            ["permissions"] => list(self.permissions()),
            ["permissions", vhost, user] => {
                found(self.permissions().into_iter().find(|it| it["vhost"] == vhost && it["user"] == user))
            }
            ["users", name, "permissions"] => {
                list(self.permissions().into_iter().filter(|it| it["user"] == name).collect())
            }
            ["vhosts", name, "permissions"] => {
                self.check_vhost(name)?;
                list(self.permissions().into_iter().filter(|it| it["vhost"] == name).collect())
            }
            ["topic-permissions"] => list(self.topic_permissions()),
            ["topic-permissions", vhost, user] => {
                let mut all = self.topic_permissions();
                all.retain(|it| it["vhost"] == vhost && it["user"] == user);
                if all.is_empty() { Err(ApiResponse::not_found()) } else { list(all) }
            }
            ["users", name, "topic-permissions"] => {
                list(self.topic_permissions().into_iter().filter(|it| it["user"] == name).collect())
            }
            ["vhosts", name, "topic-permissions"] => {
                list(self.topic_permissions().into_iter().filter(|it| it["vhost"] == name).collect())
            }
            [kind @ ("policies" | "operator-policies"), ref place @ ..] if place.len() < 3 => {
                let mut policies = self.policies(kind == "operator-policies");
                policies.retain(|it| place.iter().zip(["vhost", "name"]).all(|(wanted, field)| it[field] == *wanted));
                if place.len() == 2 { found(policies.pop()) } else { list(policies) }
            }
            [
                "feature-flags" | "parameters" | "global-parameters" | "vhost-limits" | "user-limits" | "extensions",
                ..,
            ] => list(Vec::new()),
            // Warren deprecates no feature.
            ["deprecated-features", ..] => list(Vec::new()),
            ["definitions"] => Ok(ApiResponse::json(&self.definitions(None))),
            ["definitions", vhost] => {
                self.check_vhost(vhost)?;
                Ok(ApiResponse::json(&self.definitions(Some(vhost))))
            }
            ["aliveness-test", vhost] => self.aliveness(request, vhost).await,
            ["health", "checks", ref check @ ..] => self.check(&request.principal, check).await,
            // The legacy health check path that older tools use.
            ["healthchecks", "node"] => self.check(&request.principal, &["alarms"]).await,
            _ => Err(ApiResponse::not_found()),
        }
    }

    async fn connection(&self, name: &str) -> Result<serde_json::Value, ApiResponse> {
        self.connections().await.into_iter().find(|it| it["name"] == name).ok_or_else(ApiResponse::not_found)
    }

    async fn connections_of(&self, user: &str) -> Vec<serde_json::Value> {
        self.connections().await.into_iter().filter(|it| it["user"] == user).collect()
    }

    pub(super) fn check_vhost(&self, name: &str) -> Result<(), ApiResponse> {
        if self.cluster.meta().has_vhost(name) { Ok(()) } else { Err(ApiResponse::not_found()) }
    }
}

fn close_reason(request: &ApiRequest) -> &str {
    request.query.get("reason").map_or("closed by an operator", String::as_str)
}

fn policy_key(kind: &str, vhost: &str, name: &str) -> PolicyKey {
    PolicyKey { operator: kind == "operator-policies", vhost: vhost.to_owned(), name: name.to_owned() }
}

/// The name of the default exchange in API paths.
pub(super) const DEFAULT_EXCHANGE: &str = "amq.default";
