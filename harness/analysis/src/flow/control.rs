//! Recognises the messages with which Celery coordinates and monitors its workers: remote control, events, gossip and
//! mingle. They are not the application's work, so no request belongs to them.

use ferret_scenario::{application::ProtocolEvent, catalog::celery::is_for_control};

use crate::flow::{Origin, Work};

pub fn is_control_event(event: &ProtocolEvent) -> bool {
    match &event.address {
        Some((exchange, _)) => is_for_control(exchange),
        None => event.queues.iter().any(|queue| is_for_control(queue)),
    }
}

impl Work {
    pub fn is_control(&self) -> bool {
        matches!(&self.origin, Origin::Delivery { queue, .. } if is_for_control(queue))
    }
}
