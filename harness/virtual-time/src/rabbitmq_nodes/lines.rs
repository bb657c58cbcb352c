//! The lines with which an operator makes each operation, with RabbitMQ's own tools.

use ferret_rabbitmq::settings::node_name;
use ferret_run::{Command, ExternalBroker, Operation, Service};
use warren_protocol::text::quoted;

use super::Cluster;

impl Cluster {
    pub(super) fn line_of(&self, command: &Command) -> String {
        let vhost = |queue: &str| self.tracker.borrow().vhost_of(queue).to_owned();
        let change_members = |verb: &str, queue: &str, node| {
            format!("rabbitmq-queues {verb} --vhost {} {} {}", quoted(&vhost(queue)), quoted(queue), node_name(node))
        };

        match &command.operation {
            Operation::Line(line) => line.clone(),
            Operation::Drain => "rabbitmq-upgrade drain".to_owned(),
            Operation::Resume => match self.status(command.node).service {
                Service::Stopped => "rabbitmqctl start_app".to_owned(),
                Service::Suspended => "rabbitmqctl resume_listeners".to_owned(),
                Service::Serving | Service::Drained | Service::Halting => "rabbitmq-upgrade revive".to_owned(),
            },
            Operation::Stop => "rabbitmqctl stop_app".to_owned(),
            Operation::Forget(node) => format!("rabbitmqctl forget_cluster_node {}", node_name(*node)),
            Operation::Grow { queue, node } => change_members("add_member", queue, *node),
            Operation::Shrink { queue, node } => change_members("delete_member", queue, *node),
            // No command moves the leader of one queue.
            Operation::TransferLeader { queue, to } => {
                let expression = format!(
                    "{{ok, Queue}} = rabbit_amqqueue:lookup(rabbit_misc:r({}, queue, {})), \
                     case rabbit_quorum_queue:transfer_leadership(Queue, list_to_atom(\"{}\")) of \
                     {{ok, _}} -> ok; {{migrated, _}} -> ok end.",
                    erlang_binary(&vhost(queue)),
                    erlang_binary(queue),
                    node_name(*to)
                );
                format!("rabbitmqctl eval {}", quoted(&expression))
            }
            // `grow` exits with 0 even if a queue has failed.
            Operation::Restore(node) => {
                let queues = self.queues_before_wipe(*node);
                let names = Vec::from_iter(queues.iter().map(|queue| fancy_regex::escape(queue)));
                let pattern = quoted(&format!("^({})$", names.join("|")));
                let grow = format!("rabbitmq-queues grow {} all --queue-pattern {pattern}", node_name(*node));
                format!("errors=$({grow} --errors-only --silent) && printf %s \"$errors\" && test -z \"$errors\"")
            }
        }
    }
}

fn erlang_binary(text: &str) -> String {
    format!("<<\"{}\"/utf8>>", text.replace('\\', r"\\").replace('"', "\\\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_stays_text_in_a_line() {
        assert_eq!(quoted("orders.eu"), "orders.eu");
        assert_eq!(quoted("my $HOME"), "'my $HOME'");
        assert_eq!(erlang_binary(r#"a"\"#), r#"<<"a\"\\"/utf8>>"#);
    }
}
