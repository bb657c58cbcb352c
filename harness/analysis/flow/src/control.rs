//! Recognises the messages with which Celery coordinates and monitors its workers: remote control, events, gossip and
//! mingle. They are not the application's work, so no request belongs to them.

use ferret_model::application::ProtocolEvent;

use crate::{Origin, Work};

pub fn is_control_event(event: &ProtocolEvent) -> bool {
    match &event.address {
        Some((exchange, _)) => is_control_name(exchange),
        None => event.queues.iter().any(|queue| is_control_name(queue)),
    }
}

impl Work {
    pub fn is_control(&self) -> bool {
        matches!(&self.origin, Origin::Delivery { queue, .. } if is_control_name(queue))
    }
}

/// `name` is that of an exchange or a queue.
fn is_control_name(name: &str) -> bool {
    name.ends_with(".pidbox") || name.split('.').next() == Some("celeryev")
}
