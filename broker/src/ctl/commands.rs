//! The `warren ctl` commands that mirror `rabbitmqctl`. Each sends management API requests over the cluster port.

use std::{
    io::{self, Write},
    path::PathBuf,
};

use clap::{Args, Subcommand, ValueEnum};
use serde_json::{Value as Json, json};

use super::{
    CtlError,
    api::{ApiClient, path},
    connections,
    import::import,
    status::{members, nodes, problem_report},
    table::{ListFormat, format_list, select_columns, unknown_column_warning},
};
use crate::operator_files::write_text;

#[derive(Subcommand)]
pub(super) enum ApiCommand {
    /// Show cluster problems and the state of each node.
    #[command(aliases = ["cluster-status", "cluster_status"])]
    Status,
    /// Check that every node and queue can serve clients. Lists the problems, and exits with 1 if there are any.
    #[command(aliases = ["alarms", "check-alarms", "check-local-alarms", "node-health-check"])]
    Check,
    /// Check that the cluster responds.
    #[command(aliases = ["check-running", "check_running"])]
    Ping,
    /// Wait until the contacted node accepts clients. --within sets the timeout.
    AwaitStartup,
    /// Show the leader, the voters and their replication lag for a queue in --vhost.
    QuorumStatus { queue: String },
    /// Spread queue leaders evenly over the nodes. Useful after restarts, which concentrate leaders on a few nodes.
    Rebalance {
        /// The queue type, accepted for compatibility with rabbitmq-queues. All queues are always rebalanced.
        #[arg(hide = true)]
        kind: Option<String>,
    },
    /// Exit with 1 if stopping the contacted node would leave a queue without a majority.
    CheckIfNodeIsQuorumCritical,
    /// List the queues of --vhost.
    ListQueues(Queues),
    /// List the exchanges of --vhost.
    ListExchanges(Columns),
    /// List the bindings of --vhost.
    ListBindings(Columns),
    /// List the consumers of --vhost.
    ListConsumers(Columns),
    /// List the client connections of all nodes.
    ListConnections(Columns),
    /// List the channels of all connections.
    ListChannels(Columns),
    /// List the users and their tags.
    ListUsers(Columns),
    /// List the configure, write and read permissions of users in --vhost.
    ListPermissions(Columns),
    /// List a user's permissions in each virtual host.
    ListUserPermissions { user: String },
    /// List the policies of --vhost.
    ListPolicies(Columns),
    /// List the virtual hosts.
    ListVhosts(Columns),
    /// Delete all ready messages from a queue in --vhost. Unacked deliveries are not affected.
    PurgeQueue { queue: String },
    /// Delete a queue of --vhost with its messages.
    DeleteQueue {
        queue: String,
        /// Delete the queue only if it has no messages.
        #[arg(long)]
        if_empty: bool,
        /// Delete the queue only if it has no consumers.
        #[arg(long)]
        if_unused: bool,
    },
    /// Add a user with no permissions or tags.
    AddUser(Login),
    /// Change a user's password.
    ChangePassword(Login),
    /// Check a user's password.
    AuthenticateUser(Login),
    /// Delete a user and close the user's connections.
    DeleteUser { user: String },
    /// Set a user's tags, which control access to the HTTP API and console: administrator, monitoring, policymaker,
    /// management, or none.
    SetUserTags { user: String, tags: Vec<String> },
    /// Set a user's configure, write and read permissions in --vhost. Each is a regular expression for queue and
    /// exchange names.
    SetPermissions { user: String, configure: String, write: String, read: String },
    /// Remove a user's access to --vhost.
    ClearPermissions { user: String },
    /// Restrict the routing keys that a user may publish with (write) and bind with (read) on a topic exchange in
    /// --vhost. Each is a regular expression.
    SetTopicPermissions { user: String, exchange: String, write: String, read: String },
    /// Remove a user's topic restrictions for one exchange in --vhost, or for all exchanges.
    ClearTopicPermissions { user: String, exchange: Option<String> },
    /// List which topics users may write to and read from in --vhost.
    ListTopicPermissions(Columns),
    /// Set a policy in --vhost. The JSON definition applies to the queues and exchanges whose names match the regular
    /// expression.
    SetPolicy {
        name: String,
        pattern: String,
        #[arg(value_name = "JSON")]
        definition: String,
        /// If several policies match, the policy with the highest priority applies.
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
    /// Delete a virtual host and everything in it.
    DeleteVhost { name: String },
    /// Close a connection, given its name from `list-connections`. Most clients will reconnect.
    CloseConnection { name: String, reason: Option<String> },
    /// Close all connections to --vhost.
    CloseAllConnections { reason: Option<String> },
    /// Export users, permissions, policies, exchanges, queues and bindings in RabbitMQ's JSON format, for `serve
    /// --definitions` or `rabbitmqadmin import`.
    ExportDefinitions {
        /// The output file. If omitted or `-`, standard output is used.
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
    /// List only queues whose leader is the contacted node.
    #[arg(long, conflicts_with_all = ["online", "offline"])]
    local: bool,
    /// List only queues that have a leader.
    #[arg(long, conflicts_with = "offline")]
    online: bool,
    /// List only queues without a leader, which cannot serve publishers or consumers.
    #[arg(long)]
    offline: bool,
    #[command(flatten)]
    columns: Columns,
}

#[derive(Args)]
pub(super) struct Columns {
    /// The columns to show, such as `name messages consumers`. If omitted, `--json` shows all fields.
    columns: Vec<String>,
    /// Write JSON, for scripts.
    #[arg(long)]
    json: bool,
    /// The output format, for compatibility with rabbitmqctl. `--formatter json` equals `--json`.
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
    /// The password. If omitted, it is read from the first line of standard input. A password on the command line is
    /// visible to other users of this machine.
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

impl ApiCommand {
    /// Runs the command. Returns the text to print.
    pub(super) async fn run(self, api: &ApiClient<'_>, vhost: &str, form: ListFormat) -> Result<String, CtlError> {
        let list_path = |kind: &str| path(&[kind, vhost]);
        let in_vhost = |kind: &str, name: &str| path(&[kind, vhost, name]);
        let named = |kind: &str, name: &str| path(&[kind, name]);
        let no_output = |_| String::new();
        match self {
            Self::Status => Ok(format!("{}\n{}", problem_report(api, true).await?.text, nodes(api).await?)),
            Self::Check => {
                let report = problem_report(api, false).await?;
                if report.is_healthy { Ok(report.text) } else { Err(CtlError::Unhealthy { report: report.text }) }
            }
            Self::Ping => api.get("/api/whoami").await.map(no_output),
            Self::AwaitStartup => api.await_startup().await.map(no_output),
            Self::QuorumStatus { queue } => Ok(members(&api.get(&in_vhost("queues", &queue)).await?)),
            Self::CheckIfNodeIsQuorumCritical => {
                api.get("/api/health/checks/node-is-quorum-critical").await.map(no_output)
            }
            Self::Rebalance { .. } => api.call("POST", "/api/rebalance/queues", None).await.map(no_output),
            Self::ListQueues(queues) => queues.list(api, form, &list_path("queues")).await,
            Self::ListExchanges(columns) => columns.list(api, form, list_path("exchanges"), &["name", "type"]).await,
            Self::ListBindings(columns) => {
                let default_columns = ["source", "destination_type", "destination", "routing_key", "arguments"];
                columns.list(api, form, list_path("bindings"), &default_columns).await
            }
            Self::ListConsumers(columns) => {
                let default_columns =
                    ["queue.name", "channel_details.name", "consumer_tag", "ack_required", "prefetch_count"];
                columns.list(api, form, list_path("consumers"), &default_columns).await
            }
            Self::ListConnections(columns) => {
                columns
                    .list(api, form, path(&["connections"]), &["name", "user", "vhost", "node", "channels", "state"])
                    .await
            }
            Self::ListChannels(columns) => {
                let default_columns = ["name", "user", "consumer_count", "messages_unacknowledged", "prefetch_count"];
                columns.list(api, form, path(&["channels"]), &default_columns).await
            }
            Self::ListUsers(columns) => columns.list(api, form, path(&["users"]), &["name", "tags"]).await,
            Self::ListPermissions(columns) => {
                let default_columns = ["user", "configure", "write", "read"];
                columns.list(api, form, path(&["vhosts", vhost, "permissions"]), &default_columns).await
            }
            Self::ListUserPermissions { user } => {
                let rows = api.get(&path(&["users", &user, "permissions"])).await?;
                let rows = rows.as_array().map_or(&[][..], Vec::as_slice);
                Ok(format_list(rows, &["vhost", "configure", "write", "read"], form))
            }
            Self::ListPolicies(columns) => {
                columns
                    .list(api, form, list_path("policies"), &["name", "pattern", "apply-to", "definition", "priority"])
                    .await
            }
            Self::ListVhosts(columns) => columns.list(api, form, path(&["vhosts"]), &["name", "messages"]).await,
            Self::PurgeQueue { queue } => {
                api.call("DELETE", &path(&["queues", vhost, &queue, "contents"]), None).await.map(no_output)
            }
            Self::DeleteQueue { queue, if_empty, if_unused } => {
                let conditions = format!("?if-empty={if_empty}&if-unused={if_unused}");
                api.call("DELETE", &(in_vhost("queues", &queue) + &conditions), None).await.map(no_output)
            }
            Self::AddUser(login) => {
                if api.get(&named("users", &login.user)).await.is_ok() {
                    return Err(CtlError::UserExists(login.user));
                }
                let password = login.read_password()?;
                let body = json!({"password": password, "tags": []});
                api.call("PUT", &named("users", &login.user), Some(&body)).await.map(no_output)
            }
            Self::ChangePassword(login) => {
                let known = api.get(&named("users", &login.user)).await?;
                let password = login.read_password()?;
                let body = json!({"password": password, "tags": known["tags"]});
                api.call("PUT", &named("users", &login.user), Some(&body)).await.map(no_output)
            }
            Self::AuthenticateUser(login) => {
                let password = login.read_password()?;
                let body = json!({"password": password});
                api.call("POST", &path(&["users", &login.user, "authenticate"]), Some(&body)).await.map(no_output)
            }
            Self::DeleteUser { user } => api.call("DELETE", &named("users", &user), None).await.map(no_output),
            Self::SetUserTags { user, tags } => {
                let mut known = api.get(&named("users", &user)).await?;
                if known["password_hash"].is_null() {
                    return Err(CtlError::UserFromFile(user));
                }
                known["tags"] = tags.into();
                api.call("PUT", &named("users", &user), Some(&known)).await.map(no_output)
            }
            Self::SetPermissions { user, configure, write, read } => {
                let body = json!({"configure": configure, "write": write, "read": read});
                api.call("PUT", &in_vhost("permissions", &user), Some(&body)).await.map(no_output)
            }
            Self::ClearPermissions { user } => {
                api.call("DELETE", &in_vhost("permissions", &user), None).await.map(no_output)
            }
            Self::SetTopicPermissions { user, exchange, write, read } => {
                let body = json!({"exchange": exchange, "write": write, "read": read});
                api.call("PUT", &in_vhost("topic-permissions", &user), Some(&body)).await.map(no_output)
            }
            Self::ClearTopicPermissions { user, exchange } => {
                let parts = ["topic-permissions", vhost, &user].into_iter().chain(exchange.as_deref());
                api.call("DELETE", &path(&parts.collect::<Vec<_>>()), None).await.map(no_output)
            }
            Self::ListTopicPermissions(columns) => {
                let default_columns = ["user", "exchange", "write", "read"];
                columns.list(api, form, path(&["vhosts", vhost, "topic-permissions"]), &default_columns).await
            }
            Self::SetPolicy { name, pattern, definition, priority, apply_to } => {
                let definition: Json = serde_json::from_str(&definition).map_err(CtlError::PolicyNotJson)?;
                let apply_to = match apply_to {
                    AppliesTo::Queues => "queues",
                    AppliesTo::QuorumQueues => "quorum_queues",
                    AppliesTo::ClassicQueues => "classic_queues",
                    AppliesTo::Exchanges => "exchanges",
                    AppliesTo::All => "all",
                };
                let body =
                    json!({"pattern": pattern, "definition": definition, "priority": priority, "apply-to": apply_to});
                api.call("PUT", &in_vhost("policies", &name), Some(&body)).await.map(no_output)
            }
            Self::ClearPolicy { name } => api.call("DELETE", &in_vhost("policies", &name), None).await.map(no_output),
            Self::AddVhost { name, default_queue_type } => {
                let body = json!({"default_queue_type": default_queue_type});
                api.call("PUT", &named("vhosts", &name), Some(&body)).await.map(no_output)
            }
            Self::DeleteVhost { name } => api.call("DELETE", &named("vhosts", &name), None).await.map(no_output),
            Self::CloseConnection { name, reason } => {
                connections::close(api, &name, reason.as_deref()).await.map(no_output)
            }
            Self::CloseAllConnections { reason } => {
                connections::close_all(api, vhost, reason.as_deref()).await?;
                Ok(String::new())
            }
            Self::ExportDefinitions { file } => {
                let text = format!("{:#}\n", api.get(&path(&["definitions"])).await?);
                let Some(file) = file.filter(|file| file.as_os_str() != "-") else { return Ok(text) };
                write_text(&file, &text)?;
                Ok(String::new())
            }
            Self::ImportDefinitions { file, skip_unsupported } => {
                import(api, &file, vhost, skip_unsupported).await.map(|()| String::new())
            }
        }
    }
}

impl Queues {
    async fn list(self, api: &ApiClient<'_>, format: ListFormat, list_path: &str) -> Result<String, CtlError> {
        let mut all = api.get(list_path).await?;
        let local_node = if self.local { api.get("/api/overview").await?["node"].take() } else { Json::Null };
        if let Some(queues) = all.as_array_mut() {
            queues.retain(|queue| {
                let has_leader = queue["state"] == "running";
                let is_on_wanted_node = !self.local || queue["node"] == local_node;
                let is_in_wanted_state = if has_leader { !self.offline } else { !self.online };
                is_on_wanted_node && is_in_wanted_state
            });
        }
        let default_columns = ["name", "messages", "consumers", "node", "state"];
        Ok(self.columns.render(&all, format, &default_columns))
    }
}

impl Columns {
    async fn list(
        self,
        api: &ApiClient<'_>,
        format: ListFormat,
        list_path: String,
        default_columns: &[&str],
    ) -> Result<String, CtlError> {
        Ok(self.render(&api.get(&list_path).await?, format, default_columns))
    }

    /// Formats the rows with the requested columns and output format.
    fn render(&self, all: &Json, form: ListFormat, default_columns: &[&str]) -> String {
        let columns: Vec<&str> = match &self.columns[..] {
            [] => default_columns.to_vec(),
            named => named.iter().map(String::as_str).collect(),
        };
        let rows = all.as_array().map_or(&[][..], Vec::as_slice);
        if let Some(warning) = unknown_column_warning(rows, &columns) {
            eprintln!("warren: {warning}");
        }
        let is_json = self.json || self.formatter == Formatter::Json;
        match (is_json, self.columns.is_empty()) {
            (true, true) => format!("{all:#}\n"),
            (true, false) => format!("{:#}\n", select_columns(rows, &columns)),
            (false, _) => format_list(rows, &columns, form),
        }
    }
}

impl Login {
    /// Returns the password from the command line, or else from standard input.
    fn read_password(&self) -> Result<String, CtlError> {
        let password = match &self.password {
            Some(password) => password.clone(),
            None => {
                let mut line = String::new();
                // Read the password even if the prompt cannot be written.
                write!(io::stderr(), "password: ").ok();
                io::stdin().read_line(&mut line).map_err(CtlError::PasswordUnreadable)?;
                line.trim_end_matches(['\r', '\n']).to_owned()
            }
        };
        if password.is_empty() { Err(CtlError::EmptyPassword) } else { Ok(password) }
    }
}
