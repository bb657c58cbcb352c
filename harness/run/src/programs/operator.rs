//! A program's requests to the nodes, apart from AMQP.

use std::collections::BTreeMap;

use ferret_sim::{LocalBoxFuture, SimPlatform};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use warren_platform::NodeId;

/// `programs.erl` reads this as JSON.
#[derive(Debug, Serialize)]
#[serde(tag = "order", rename_all = "kebab-case")]
pub enum Order<'a> {
    /// Uses up `count` process ids and ports.
    ///
    /// RabbitMQ often acts in the order of their hashes. Each cluster continues from one snapshot, so without this,
    /// that order would be the same in each run of a release, and could differ from that of the other release.
    SkipIdentifiers {
        count: u64,
    },
    /// Creates the virtual host, which `guest` may use.
    Begin {
        vhost: &'a str,
    },
    /// Undoes what the program has done to this node: its settings, its alarms, its maintenance and its stop.
    Restore,
    /// Removes the virtual host, and the user of the same name.
    End {
        vhost: &'a str,
    },
    /// `definition` is the command's last argument, if it has keys.
    Tool {
        vhost: &'a str,
        tool: &'a str,
        words: Vec<String>,
        flags: BTreeMap<String, Json>,
        definition: Json,
    },
    /// With `until_given_up`, the process is killed until its supervisor does not restart it.
    Kill {
        vhost: &'a str,
        role: &'a str,
        queue: &'a str,
        until_given_up: bool,
    },
    Set {
        settings: &'a BTreeMap<String, Json>,
    },
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Answer {
    /// The reason, if the order has failed.
    pub error: Option<String>,
    /// Each row is a list of columns, with their names and values.
    pub rows: Vec<Vec<(String, String)>>,
}

impl Answer {
    pub fn failed(reason: String) -> Self {
        Self { error: Some(reason), rows: Vec::new() }
    }
}

#[derive(Default)]
pub struct NodeLines {
    pub lines: Vec<String>,
    /// The initial call of each Erlang process that has crashed.
    pub crashes: Vec<String>,
}

pub trait Operator {
    /// The future may never complete.
    fn perform<'a>(
        &'a self,
        platform: &'a SimPlatform,
        node: NodeId,
        order: &'a Order<'a>,
    ) -> LocalBoxFuture<'a, Answer>;

    /// Returns what the nodes have logged since the last call.
    fn take_log(&self) -> NodeLines;
}
