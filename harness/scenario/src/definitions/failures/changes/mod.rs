//! Lists what has changed between two configurations, also indirectly, and marks the changes that lose messages.
//!
//! It needs no run. `queues` compares the effective settings of each queue, `routes` where messages go, and
//! `links` the shovels and federation links.

mod links;
mod queues;
mod routes;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value as Json;

pub(super) use self::links::without_secrets as link_without_secrets;
use super::{
    Configuration, PlanError,
    configuration::Topology,
    export::{Export, ExportedHost},
    paths::Host,
};
use crate::rabbitmq::conf;

/// One statement about some queues, or about another part of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    /// Such as `` `orders` `` or ``the exchange `events` ``.
    pub subjects: Vec<String>,
    /// The rest of the sentence, such as "is no longer bound".
    pub predicate: String,
    /// Whether it fails the gate.
    pub is_harmful: bool,
}

/// Joins the subjects of equal statements.
#[derive(Default)]
pub(super) struct Notices {
    all: Vec<Notice>,
    positions: BTreeMap<(String, bool), usize>,
}

impl Notices {
    pub(super) fn add(&mut self, subject: String, predicate: impl Into<String>, is_harmful: bool) {
        let predicate = predicate.into();
        let position = *self.positions.entry((predicate.clone(), is_harmful)).or_insert(self.all.len());
        match self.all.get_mut(position) {
            Some(known) if known.subjects.last() == Some(&subject) => {}
            Some(known) => known.subjects.push(subject),
            None => self.all.push(Notice { subjects: vec![subject], predicate, is_harmful }),
        }
    }

    /// The harmful ones come first.
    pub(super) fn finish(mut self) -> Vec<Notice> {
        self.all.sort_by_key(|notice| !notice.is_harmful);
        self.all
    }
}

/// One virtual host in one configuration.
#[derive(Clone, Copy)]
struct Side<'a> {
    exported: &'a ExportedHost,
    host: &'a Host,
}

/// One virtual host in both configurations.
struct HostChange<'a> {
    old: Side<'a>,
    new: Side<'a>,
    /// Whether a name needs its virtual host.
    has_other_hosts: bool,
}

impl HostChange<'_> {
    fn quoted(&self, name: &str) -> String {
        if self.has_other_hosts { format!("`{name}` in {}", self.new.host.name) } else { format!("`{name}`") }
    }
}

impl Configuration {
    /// # Errors
    /// If the stored definitions have been damaged.
    pub fn changes_since(&self, old: &Self) -> Result<Vec<Notice>, PlanError> {
        let mut notices = Notices::default();
        self.compare_hosts(old, &mut notices)?;
        links::compare(&old.definitions, &self.definitions, &mut notices);
        self.compare_nodes(old, &mut notices);
        Ok(notices.finish())
    }

    pub(super) fn compare_hosts(&self, old: &Self, notices: &mut Notices) -> Result<(), PlanError> {
        let before = old.topology()?;
        let after = self.topology()?;
        let names: BTreeSet<&String> = before.hosts.iter().chain(&after.hosts).map(|host| &host.name).collect();

        for name in &names {
            let exported = ExportedHost::new(name, &Json::Null);
            let empty = Side { host: &self.host(&exported), exported: &exported };
            let change = HostChange {
                old: before.side(name).unwrap_or(empty),
                new: after.side(name).unwrap_or(empty),
                has_other_hosts: names.len() > 1,
            };
            change.compare_routes(notices);
            change.compare_queues(notices);
        }
        Ok(())
    }

    fn compare_nodes(&self, old: &Self, notices: &mut Notices) {
        let mut add = |subject: &str, predicate: String| notices.add(subject.to_owned(), predicate, false);
        if self.answers.version != old.answers.version {
            add("RabbitMQ", format!("is now {}, and was {}", self.answers.version, old.answers.version));
        }
        if self.nodes != old.nodes {
            add("the number of nodes", format!("is now {}, and was {}", self.nodes, old.nodes));
        }
        if self.zones != old.zones {
            add("the cluster", "has other zones".to_owned());
        }
        if self.disabled_flags != old.disabled_flags {
            add("the cluster", "has other feature flags".to_owned());
        }

        let confs = [&old.node_files.conf, &self.node_files.conf];
        for key in confs.iter().flat_map(|text| conf::settings(text)).map(|it| it.key).collect::<BTreeSet<_>>() {
            let predicate = match confs.map(|text| Some(conf::find(text, key)?.value())) {
                [before, after] if before == after => continue,
                [Some(before), Some(after)] => format!("is now {after}, and was {before}"),
                [_, Some(after)] => format!("is now {after}"),
                [_, None] => "is no longer set".to_owned(),
            };
            add(&format!("`{key}` of rabbitmq.conf"), predicate);
        }

        for (one, other, predicate) in [(self, old, "is now enabled"), (old, self, "is no longer enabled")] {
            for plugin in one.node_files.plugins.iter().filter(|it| !other.node_files.plugins.contains(it)) {
                add(&format!("the plugin `{plugin}`"), predicate.to_owned());
            }
        }
    }
}

impl Topology {
    fn side(&self, name: &str) -> Option<Side<'_>> {
        let Export { hosts: exported, .. } = &self.export;
        let index = exported.iter().position(|host| host.name == name)?;
        Some(Side { exported: &exported[index], host: &self.hosts[index] })
    }
}
