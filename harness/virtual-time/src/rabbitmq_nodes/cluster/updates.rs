//! Applies the reports of the nodes to the state of the cluster.

use std::collections::{BTreeMap, BTreeSet};

use ferret_rabbitmq::leaders::Row;
use ferret_record::FunctionCoverage;
use ferret_run::ExternalBroker;
use warren_platform::{GroupMembers, Members, NodeId, Term};

use super::Cluster;
use crate::rabbitmq_nodes::{effects::CommandEffect, reports::Report};

impl Cluster {
    pub(in crate::rabbitmq_nodes) fn read_report(&self, node: NodeId, report: Report) {
        match report {
            Report::Status(report) => {
                self.statuses.borrow_mut().read(node, report);
                let members = Members { voters: self.members(), learners: Vec::new() };
                let cluster = GroupMembers { queue: None, leader: None, term: Term(0), members };
                self.view.borrow_mut().update_from_status(&[cluster]);
            }
            Report::State(answer) => self.reading.borrow_mut().add_answer(node, answer),
            Report::Settings(queues) => {
                let is_initial = self.commands.borrow().earliest_cause(self.now()).is_none();
                let is_upgraded = self.nodes.borrow().values().any(|state| state.is_upgraded);
                for mut queue in queues {
                    queue.may_lack_defaults = self.installation.older.is_some() && is_upgraded;
                    self.rules.borrow_mut().read_settings(queue, self.now(), is_initial);
                }
            }
            Report::Effect(effect) => self.read_effect(effect),
            Report::Queues(rows) => {
                self.follow_places(node, &rows);
                for (id, state) in self.nodes.borrow_mut().iter_mut().filter(|_| self.watched.status) {
                    let queues = BTreeSet::from_iter(rows.iter().filter_map(|row| row.name_if_replicated_on(*id)));
                    // The replacement of a node is over once it has its replicas back.
                    state.is_wiped &= state.process.is_none()
                        || state.replicated_queues.iter().any(|queue| !queues.contains(queue.as_str()));
                    if !state.is_wiped {
                        state.replicated_queues = queues.into_iter().map(str::to_owned).collect::<BTreeSet<_>>();
                    }
                }
                if self.watched.status {
                    let follows_command = self.commands.borrow().earliest_cause(self.now()).is_some();
                    let queues = rows.iter().map(|row| row.name().to_owned()).collect::<BTreeSet<_>>();
                    self.rules.borrow_mut().read_listing(node, queues, follows_command);
                }
                self.tracker.borrow_mut().read_rows(rows);
                self.note_leaders();
            }
            Report::Coverage(modules) => {
                let reported = FunctionCoverage(
                    modules.into_iter().map(|(name, it)| (name, it.into())).collect::<BTreeMap<_, _>>(),
                );
                self.coverage.borrow_mut().merge(&reported);
            }
            Report::Definitions(queues) => {
                let now = self.now();
                let earliest = self.commands.borrow().earliest_cause(now);
                for queue in queues.into_iter().filter(|it| self.tracker.borrow().vhost_of(&it.name) == it.vhost) {
                    self.rules.borrow_mut().read(node, queue, earliest, now);
                }
            }
        }
    }

    fn read_effect(&self, effect: CommandEffect) {
        let now = self.now();
        let mut effects = self.effects.borrow_mut();
        match effect {
            CommandEffect::Removal(removal) => {
                // A queue can also be deleted because it has expired.
                let is_of_command = self.commands.borrow().is_any_running();
                if is_of_command && self.tracker.borrow().vhost_of(&removal.queue) == removal.vhost {
                    if removal.is_delete {
                        self.note_disturbance();
                    }
                    effects.add_removal(removal, now);
                }
            }
            CommandEffect::ShovelSet(shovel) => effects.set_shovel(shovel, now),
            CommandEffect::ShovelCleared(name) => effects.clear_shovel(&name, now),
            CommandEffect::FlagsEnabled => self.note_disturbance(),
        }
    }

    /// Notes a queue of the scenario that has moved or is gone. A new queue disturbs no client.
    fn follow_places(&self, node: NodeId, rows: &[Row]) {
        let own = rows.iter().filter(|row| self.queues.iter().any(|name| name == row.name()));
        let places: BTreeMap<String, Vec<String>> = own.map(|row| (row.name().to_owned(), row.places())).collect();

        let mut nodes = self.nodes.borrow_mut();
        let Some(state) = nodes.get_mut(&node) else { return };
        if state.places.iter().any(|(name, before)| places.get(name) != Some(before)) {
            self.note_disturbance();
        }
        state.places = places;
    }
}
