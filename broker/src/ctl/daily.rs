//! What operators do every day, under the names that `rabbitmqctl` has for it. Each is a request of the HTTP API, which
//! goes to the port where nodes meet.

use std::{
    io::{self, Write},
    path::PathBuf,
};

use clap::{Args, Subcommand, ValueEnum};
use serde_json::{Value as Json, json};

use super::{
    api::{Api, encoded, path},
    import::import,
    status::{attention, members, nodes},
    table::{Form, listed, only, unknown},
};

#[derive(Subcommand)]
pub(super) enum Daily {
    /// Show whether anything needs a person, and how each node is.
    #[command(aliases = ["cluster-status", "cluster_status"])]
    Status,
    /// Check that every node and queue can serve clients. Lists the problems, and exits with 1 if there are any.
    #[command(aliases = ["alarms", "check-alarms", "check-local-alarms", "node-health-check"])]
    Check,
    /// See whether the cluster answers.
    #[command(aliases = ["check-running", "check_running"])]
    Ping,
    /// Wait until the node that is asked takes clients, for as long as --within says.
    AwaitStartup,
    /// Show who leads a queue of --vhost, who votes in it, and how far each is behind.
    QuorumStatus { queue: String },
    /// Spread the leaders of queues over the nodes. They gather on few when others are restarted.
    Rebalance {
        /// rabbitmq-queues wants to know which queues. Here it is all of them.
        #[arg(hide = true)]
        kind: Option<String>,
    },
    /// See whether queues would stop if the node that is asked did: then it exits with 1.
    CheckIfNodeIsQuorumCritical,
    /// List the queues of --vhost.
    ListQueues(Queues),
    /// List the exchanges of --vhost.
    ListExchanges(Columns),
    /// List the bindings of --vhost.
    ListBindings(Columns),
    /// List the consumers of --vhost.
    ListConsumers(Columns),
    /// List who is connected, to any node.
    ListConnections(Columns),
    /// List the channels of all connections.
    ListChannels(Columns),
    /// List the users, and what they may do over HTTP.
    ListUsers(Columns),
    /// List what users may configure, write to and read from in --vhost.
    ListPermissions(Columns),
    /// List what a user may do in each virtual host.
    ListUserPermissions { user: String },
    /// List the policies of --vhost.
    ListPolicies(Columns),
    /// List the virtual hosts.
    ListVhosts(Columns),
    /// Make a queue of --vhost empty. What consumers hold stays with them.
    PurgeQueue { queue: String },
    /// Delete a queue of --vhost with its messages.
    DeleteQueue {
        queue: String,
        /// Only if it has no messages.
        #[arg(long)]
        if_empty: bool,
        /// Only if it has no consumers.
        #[arg(long)]
        if_unused: bool,
    },
    /// Add a user, who may do nothing yet.
    AddUser(Login),
    /// Give a user another password.
    ChangePassword(Login),
    /// See whether a password is a user's.
    AuthenticateUser(Login),
    /// Delete a user. Its connections end.
    DeleteUser { user: String },
    /// Say what a user may do over HTTP and in the console: administrator, monitoring, policymaker, management, or
    /// nothing.
    SetUserTags { user: String, tags: Vec<String> },
    /// Let a user configure, write to and read from the queues and exchanges of --vhost whose names fit: three regular
    /// expressions.
    SetPermissions { user: String, configure: String, write: String, read: String },
    /// Keep a user out of --vhost.
    ClearPermissions { user: String },
    /// Let a user write to a topic exchange of --vhost, and bind queues to it, where the routing key fits: two regular
    /// expressions.
    SetTopicPermissions { user: String, exchange: String, write: String, read: String },
    /// Let a user use all topics again, of one exchange of --vhost or of all.
    ClearTopicPermissions { user: String, exchange: Option<String> },
    /// List which topics users may write to and read from in --vhost.
    ListTopicPermissions(Columns),
    /// Set a policy in --vhost: for the names that fit the regular expression, what the JSON object says.
    SetPolicy {
        name: String,
        pattern: String,
        #[arg(value_name = "JSON")]
        definition: String,
        /// Of several that fit, the highest counts.
        #[arg(long, default_value_t = 0, allow_negative_numbers = true)]
        priority: i64,
        #[arg(long, value_enum, default_value_t)]
        apply_to: AppliesTo,
    },
    /// Delete a policy of --vhost.
    ClearPolicy { name: String },
    /// Add a virtual host.
    AddVhost {
        name: String,
        /// The type of durable queues that are declared without x-queue-type. Also changes an existing virtual host.
        #[arg(long, value_name = "TYPE", value_parser = ["classic", "quorum"])]
        default_queue_type: Option<String>,
    },
    /// Delete a virtual host with all that it has.
    DeleteVhost { name: String },
    /// End a client's connection, by its name in `list-connections`. Most clients connect again.
    CloseConnection { name: String, reason: Option<String> },
    /// End all connections to --vhost.
    CloseAllConnections { reason: Option<String> },
    /// Write users, permissions, policies, exchanges, queues and bindings as JSON, as RabbitMQ does. `serve
    /// --definitions` and `rabbitmqadmin import` read it.
    ExportDefinitions {
        /// Standard output if it is left out, or `-`.
        file: Option<PathBuf>,
    },
    /// Import a definitions file. Existing queues and exchanges stay unchanged. Entries that name no virtual host go
    /// into --vhost.
    ImportDefinitions {
        file: PathBuf,
        /// Leave out unsupported and invalid entries, list them, and import the rest.
        #[arg(long)]
        skip_unsupported: bool,
    },
}

#[derive(Args)]
pub(super) struct Queues {
    /// Only those that the node asked leads.
    #[arg(long, conflicts_with_all = ["online", "offline"])]
    local: bool,
    /// Only those that somebody leads.
    #[arg(long, conflicts_with = "offline")]
    online: bool,
    /// Only those that nobody leads: neither publishers nor consumers get on.
    #[arg(long)]
    offline: bool,
    #[command(flatten)]
    columns: Columns,
}

#[derive(Args)]
pub(super) struct Columns {
    /// What to show, such as `name messages consumers`. Without any, `--json` shows all that there is.
    columns: Vec<String>,
    /// Write JSON, for scripts.
    #[arg(long)]
    json: bool,
    /// The same as rabbitmqctl says it.
    #[arg(long, value_enum, default_value_t, hide = true)]
    formatter: Formatter,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
enum Formatter {
    #[default]
    Table,
    Json,
}

#[derive(Args)]
pub(super) struct Login {
    user: String,
    /// Without it, the first line of standard input: other users of this machine see what is typed here.
    password: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, ValueEnum)]
pub(super) enum AppliesTo {
    Queues,
    #[value(name = "quorum_queues")]
    QuorumQueues,
    #[value(name = "classic_queues")]
    ClassicQueues,
    Exchanges,
    #[default]
    All,
}

impl Daily {
    /// What to print, and whether all is well.
    pub(super) async fn run(self, api: &Api<'_>, vhost: &str, form: Form) -> Result<(String, bool), String> {
        let place = |kind: &str| path(&[kind, vhost]);
        let in_vhost = |kind: &str, name: &str| path(&[kind, vhost, name]);
        let named = |kind: &str, name: &str| path(&[kind, name]);
        let done = |_| Ok((String::new(), true));
        match self {
            Self::Status => Ok((format!("{}\n{}", attention(api, true).await?.0, nodes(api).await?), true)),
            Self::Check => attention(api, false).await,
            Self::Ping => api.get("/api/whoami").await.and_then(done),
            Self::AwaitStartup => api.await_startup().await.and_then(done),
            Self::QuorumStatus { queue } => Ok((members(&api.get(&in_vhost("queues", &queue)).await?), true)),
            Self::CheckIfNodeIsQuorumCritical => {
                api.get("/api/health/checks/node-is-quorum-critical").await.and_then(done)
            }
            Self::Rebalance { .. } => api.call("POST", "/api/rebalance/queues", None).await.and_then(done),
            Self::ListQueues(queues) => queues.list(api, form, &place("queues")).await,
            Self::ListExchanges(columns) => columns.list((api, form), place("exchanges"), &["name", "type"]).await,
            Self::ListBindings(columns) => {
                let usual = ["source", "destination_type", "destination", "routing_key", "arguments"];
                columns.list((api, form), place("bindings"), &usual).await
            }
            Self::ListConsumers(columns) => {
                let usual = ["queue.name", "channel_details.name", "consumer_tag", "ack_required", "prefetch_count"];
                columns.list((api, form), place("consumers"), &usual).await
            }
            Self::ListConnections(columns) => {
                columns
                    .list((api, form), path(&["connections"]), &["name", "user", "vhost", "node", "channels", "state"])
                    .await
            }
            Self::ListChannels(columns) => {
                let usual = ["name", "user", "consumer_count", "messages_unacknowledged", "prefetch_count"];
                columns.list((api, form), path(&["channels"]), &usual).await
            }
            Self::ListUsers(columns) => columns.list((api, form), path(&["users"]), &["name", "tags"]).await,
            Self::ListPermissions(columns) => {
                let usual = ["user", "configure", "write", "read"];
                columns.list((api, form), path(&["vhosts", vhost, "permissions"]), &usual).await
            }
            Self::ListUserPermissions { user } => {
                let rows = api.get(&path(&["users", &user, "permissions"])).await?;
                let rows = rows.as_array().map_or(&[][..], Vec::as_slice);
                Ok((listed(rows, &["vhost", "configure", "write", "read"], form), true))
            }
            Self::ListPolicies(columns) => {
                columns
                    .list((api, form), place("policies"), &["name", "pattern", "apply-to", "definition", "priority"])
                    .await
            }
            Self::ListVhosts(columns) => columns.list((api, form), path(&["vhosts"]), &["name", "messages"]).await,
            Self::PurgeQueue { queue } => {
                api.call("DELETE", &path(&["queues", vhost, &queue, "contents"]), None).await.and_then(done)
            }
            Self::DeleteQueue { queue, if_empty, if_unused } => {
                let conditions = format!("?if-empty={if_empty}&if-unused={if_unused}");
                api.call("DELETE", &(in_vhost("queues", &queue) + &conditions), None).await.and_then(done)
            }
            Self::AddUser(login) => {
                if api.get(&named("users", &login.user)).await.is_ok() {
                    return Err(format!("there is a user '{}' already: change-password gives another one", login.user));
                }
                let (user, password) = login.read()?;
                let body = json!({"password": password, "tags": []});
                api.call("PUT", &named("users", &user), Some(&body)).await.and_then(done)
            }
            Self::ChangePassword(login) => {
                let known = api.get(&named("users", &login.user)).await?;
                let (user, password) = login.read()?;
                let body = json!({"password": password, "tags": known["tags"]});
                api.call("PUT", &named("users", &user), Some(&body)).await.and_then(done)
            }
            Self::AuthenticateUser(login) => {
                let (user, password) = login.read()?;
                let body = json!({"password": password});
                api.call("POST", &path(&["users", &user, "authenticate"]), Some(&body)).await.and_then(done)
            }
            Self::DeleteUser { user } => api.call("DELETE", &named("users", &user), None).await.and_then(done),
            Self::SetUserTags { user, tags } => {
                let mut known = api.get(&named("users", &user)).await?;
                if known["password_hash"].is_null() {
                    return Err(format!(
                        "'{user}' is of a node's --users: change-password first, and its tags can be set"
                    ));
                }
                known["tags"] = tags.into();
                api.call("PUT", &named("users", &user), Some(&known)).await.and_then(done)
            }
            Self::SetPermissions { user, configure, write, read } => {
                let body = json!({"configure": configure, "write": write, "read": read});
                api.call("PUT", &in_vhost("permissions", &user), Some(&body)).await.and_then(done)
            }
            Self::ClearPermissions { user } => {
                api.call("DELETE", &in_vhost("permissions", &user), None).await.and_then(done)
            }
            Self::SetTopicPermissions { user, exchange, write, read } => {
                let body = json!({"exchange": exchange, "write": write, "read": read});
                api.call("PUT", &in_vhost("topic-permissions", &user), Some(&body)).await.and_then(done)
            }
            Self::ClearTopicPermissions { user, exchange } => {
                let parts = ["topic-permissions", vhost, &user].into_iter().chain(exchange.as_deref());
                api.call("DELETE", &path(&parts.collect::<Vec<_>>()), None).await.and_then(done)
            }
            Self::ListTopicPermissions(columns) => {
                let usual = ["user", "exchange", "write", "read"];
                columns.list((api, form), path(&["vhosts", vhost, "topic-permissions"]), &usual).await
            }
            Self::SetPolicy { name, pattern, definition, priority, apply_to } => {
                let definition: Json = serde_json::from_str(&definition)
                    .map_err(|error| format!("the definition is not JSON: {error}"))?;
                let apply_to = match apply_to {
                    AppliesTo::Queues => "queues",
                    AppliesTo::QuorumQueues => "quorum_queues",
                    AppliesTo::ClassicQueues => "classic_queues",
                    AppliesTo::Exchanges => "exchanges",
                    AppliesTo::All => "all",
                };
                let body =
                    json!({"pattern": pattern, "definition": definition, "priority": priority, "apply-to": apply_to});
                api.call("PUT", &in_vhost("policies", &name), Some(&body)).await.and_then(done)
            }
            Self::ClearPolicy { name } => api.call("DELETE", &in_vhost("policies", &name), None).await.and_then(done),
            Self::AddVhost { name, default_queue_type } => {
                let body = json!({"default_queue_type": default_queue_type});
                api.call("PUT", &named("vhosts", &name), Some(&body)).await.and_then(done)
            }
            Self::DeleteVhost { name } => api.call("DELETE", &named("vhosts", &name), None).await.and_then(done),
            Self::CloseConnection { name, reason } => close(api, &name, reason.as_deref()).await.and_then(done),
            Self::CloseAllConnections { reason } => {
                let all = api.get(&path(&["vhosts", vhost, "connections"])).await?;
                for connection in all.as_array().into_iter().flatten().filter_map(|it| it["name"].as_str()) {
                    // One that has gone meanwhile is closed, too.
                    close(api, connection, reason.as_deref()).await.ok();
                }
                done(Json::Null)
            }
            Self::ExportDefinitions { file } => {
                let text = format!("{:#}\n", api.get(&path(&["definitions"])).await?);
                let Some(file) = file.filter(|file| file.as_os_str() != "-") else { return Ok((text, true)) };
                crate::write(&file, &text)?;
                done(Json::Null)
            }
            Self::ImportDefinitions { file, skip_unsupported } => {
                import(api, &file, vhost, skip_unsupported).await.map(|()| (String::new(), true))
            }
        }
    }
}

impl Queues {
    async fn list(self, api: &Api<'_>, form: Form, place: &str) -> Result<(String, bool), String> {
        let mut all = api.get(place).await?;
        let here = if self.local { api.get("/api/overview").await?["node"].take() } else { Json::Null };
        if let Some(queues) = all.as_array_mut() {
            queues.retain(|queue| {
                let is_led = queue["state"] == "running";
                (!self.local || queue["node"] == here) && (!self.online || is_led) && (!self.offline || !is_led)
            });
        }
        let usual = ["name", "messages", "consumers", "node", "state"];
        Ok((self.columns.shown(&all, form, &usual), true))
    }
}

impl Columns {
    async fn list(
        self,
        (api, form): (&Api<'_>, Form),
        place: String,
        usual: &[&str],
    ) -> Result<(String, bool), String> {
        Ok((self.shown(&api.get(&place).await?, form, usual), true))
    }

    /// What there is, as it was asked for.
    fn shown(&self, all: &Json, form: Form, usual: &[&str]) -> String {
        let columns: Vec<&str> = match &self.columns[..] {
            [] => usual.to_vec(),
            named => named.iter().map(String::as_str).collect(),
        };
        let rows = all.as_array().map_or(&[][..], Vec::as_slice);
        if let Some(warning) = unknown(rows, &columns) {
            eprintln!("warren: {warning}");
        }
        let is_json = self.json || self.formatter == Formatter::Json;
        match (is_json, self.columns.is_empty()) {
            (true, true) => format!("{all:#}\n"),
            (true, false) => format!("{:#}\n", only(rows, &columns)),
            (false, _) => listed(rows, &columns, form),
        }
    }
}

impl Login {
    fn read(self) -> Result<(String, String), String> {
        let password = match self.password {
            Some(password) => password,
            None => {
                let mut line = String::new();
                // Who sees nothing is not there.
                write!(io::stderr(), "password: ").ok();
                io::stdin().read_line(&mut line).map_err(|error| format!("cannot read the password: {error}"))?;
                line.trim_end_matches(['\r', '\n']).to_owned()
            }
        };
        if password.is_empty() {
            Err("a password has one character at least".to_owned())
        } else {
            Ok((self.user, password))
        }
    }
}

async fn close(api: &Api<'_>, connection: &str, reason: Option<&str>) -> Result<Json, String> {
    let reason = reason.map_or_else(String::new, |reason| format!("?reason={}", encoded(reason)));
    api.call("DELETE", &(path(&["connections", connection]) + &reason), None).await
}
