//! Sorts the application's traffic into progress, repetition and background traffic.
//!
//! Only progress is a reason to keep waiting. Background traffic is of two kinds:
//!
//! - Notifications: messages that are not persistent and reach no lasting queue, such as Celery's heartbeats.
//! - A stream of new messages that continues long after the load, when the application's other streams have ended.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use ferret_analysis::ledger::{
    intervals::Disturbances,
    lineage::Lineage,
    message::Properties,
    recording::{Address, Delivery, Recording, Seen, Time},
    topology::{Exports, Topology, Window},
};
use ferret_events::{ChannelId, EventKind, QueueId, Settle};
use ferret_scenario::application::Role;

use super::limits::Limits;
use crate::processes::instance::Instance;

/// A message that has come back this often is in a loop. RabbitMQ's default delivery limit is lower.
pub const ROUNDS_MAX: u32 = 50;
/// A chain in which each message causes the next one is endless at this length.
const GENERATIONS_MAX: u32 = 1_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Class {
    /// The first handling of a message, or an ack.
    Progress,
    /// Work that can lead to progress: a subscription, or another attempt at a message.
    Attempt,
    /// An attempt at this publish, which has come back more than [`ROUNDS_MAX`] times.
    Loop(usize),
    Background,
    /// Background traffic of a stream that has outlasted all others, with the time of the publish.
    Lingering(Time),
}

/// The messages of one client to one address.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stream {
    pub client: String,
    pub address: Rc<Address>,
}

/// A source of work that does not stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Endless {
    /// The client keeps publishing new messages.
    Source { client: String, address: String },
    /// Each message to this address causes another one.
    Chain(String),
    /// Producers outside the proxy keep filling this queue.
    OtherProducers(String),
    /// The application still made progress when the longest wait was over.
    Work,
}

#[derive(Default)]
pub struct Traffic {
    /// The time of the last event that was not background traffic.
    pub active_at: Time,
    pub progress_at: Time,
    /// The publish that was last seen in a loop, if there has been no progress since.
    pub looping: Option<usize>,
    pub endless: Option<Endless>,
    /// The streams that count as background traffic because they have outlasted all others.
    pub lingering: BTreeSet<Stream>,
    examined: usize,
    lineage: Lineage,
    by_publish: Vec<Class>,
    /// The class that the ack of each unsettled delivery will have, by channel and tag.
    unsettled: BTreeMap<(ChannelId, u64), Class>,
    deliveries: BTreeMap<(usize, QueueId), u32>,
    last_publishes: BTreeMap<Stream, Time>,
    /// The number of new messages since the end of the load.
    late_publishes: usize,
    /// When a lingering stream last turned out to be work, because a message took longer than `quiet`.
    slow_ack_at: Option<Time>,
    /// Whether each address leads to a lasting queue, as of `requests` requests of the application.
    lasting: BTreeMap<Rc<Address>, bool>,
    requests: usize,
}

impl Traffic {
    pub fn is_background(&self, publish: usize) -> bool {
        matches!(self.by_publish.get(publish), Some(Class::Background | Class::Lingering(_)))
    }

    /// Returns the deliveries to a process, without background traffic.
    pub fn received_by<'a>(
        &'a self,
        recording: &'a Recording,
        instance: &'a Instance,
    ) -> impl Iterator<Item = &'a Delivery> {
        let own =
            recording.consumed().filter(|delivery| recording.client_name(delivery.channel) == instance.owner.name);
        own.filter(|delivery| !delivery.publish.is_some_and(|publish| self.is_background(publish)))
    }

    /// Returns the times of a process's publishes, without background traffic.
    fn published_by(&self, recording: &Recording, instance: &Instance) -> Vec<Time> {
        let publishes = recording.publishes.iter().enumerate().filter(|(index, _)| !self.is_background(*index));
        let own = publishes.filter(|(_, publish)| recording.client_name(publish.channel) == instance.owner.name);
        own.map(|(_, publish)| publish.at).collect()
    }

    /// Returns the times of a process's publishes, if it has published and has received nothing.
    pub fn as_source(&self, recording: &Recording, instance: &Instance) -> Option<Vec<Time>> {
        let publishes = self.published_by(recording, instance);
        (!publishes.is_empty() && self.received_by(recording, instance).next().is_none()).then_some(publishes)
    }

    /// Returns whether a service has had no traffic, or only background traffic.
    pub fn is_idle(&self, recording: &Recording, instance: &Instance) -> bool {
        let is_service = instance.owner.is_one_process && instance.spec.role == Role::Service;
        let is_publisher = recording.publishes.iter().enumerate().any(|(index, publish)| {
            let is_notification = self.by_publish.get(index) == Some(&Class::Background);
            !is_notification && recording.client_name(publish.channel) == instance.owner.name
        });
        is_service
            && !instance.spec.is_simple_load()
            && !is_publisher
            && self.received_by(recording, instance).next().is_none()
    }

    /// Reads the events that were recorded since the last call.
    pub fn update(&mut self, recording: &Recording, exports: &Exports, limits: &Limits) {
        self.lineage.update(recording);
        for (at, seen) in recording.seen.get(self.examined..).unwrap_or_default() {
            let class = match *seen {
                Seen::Published { index, .. } => {
                    let class = self.classify_publish(recording, exports, limits, index);
                    self.by_publish.push(class);
                    class
                }
                Seen::Outcome { index, .. } => self.by_publish[index],
                Seen::Delivered { index, .. } => self.classify_delivery(recording, limits, index),
                Seen::Event(EventKind::Settle { channel, tag, settle }) => {
                    let of_ack = self.unsettled.remove(&(channel, tag));
                    self.classify_settle(of_ack, settle, at.0, limits)
                }
                Seen::Event(EventKind::Subscribed { .. }) => Class::Attempt,
                Seen::Event(_) => continue,
            };
            match class {
                Class::Progress => {
                    self.progress_at = at.0;
                    self.looping = None;
                }
                Class::Loop(publish) => self.looping = Some(publish),
                Class::Attempt => {}
                Class::Background | Class::Lingering(_) => continue,
            }
            self.active_at = at.0;
        }
        self.examined = recording.seen.len();
    }

    fn classify_publish(&mut self, recording: &Recording, exports: &Exports, limits: &Limits, index: usize) -> Class {
        let publish = &recording.publishes[index];
        let properties = Properties::decode(&publish.properties);
        if !properties.persistent && !self.reaches_lasting_queue(recording, exports, index, &properties) {
            return Class::Background;
        }
        let descent = self.lineage.descent(index);
        if descent.rounds > ROUNDS_MAX {
            return Class::Loop(index);
        }
        let stream = Stream { client: recording.owner(publish.channel), address: Rc::clone(&publish.address) };
        let is_overdue = publish.at >= limits.sources_due();
        let is_new_work = descent.generation == 0;
        let may_linger = is_overdue && is_new_work && !self.lingering.contains(&stream);
        if may_linger && self.has_outlasted_another(&stream, publish.at, limits) {
            self.lingering.insert(stream.clone());
        }
        self.late_publishes += usize::from(is_new_work && publish.at >= limits.load_ended);
        let has_backlog = self.slow_ack_at.is_some_and(|at| at + limits.liveness > publish.at);
        if self.lingering.contains(&stream) && !has_backlog {
            return Class::Lingering(publish.at);
        }
        if is_new_work && limits.is_source_endless(publish.at, self.late_publishes) {
            self.endless = Some(Endless::Source { client: stream.client.clone(), address: stream.address.to_string() });
        } else if is_overdue && descent.generation > GENERATIONS_MAX {
            self.endless = Some(Endless::Chain(stream.address.to_string()));
        }
        self.last_publishes.insert(stream, publish.at);
        Class::Progress
    }

    /// Returns whether `stream` has published before, and another stream has been silent for `liveness` at `now`.
    fn has_outlasted_another(&self, stream: &Stream, now: Time, limits: &Limits) -> bool {
        let mut others = self.last_publishes.iter().filter(|(other, _)| *other != stream);
        others.any(|(_, last)| last + limits.liveness <= now) && self.last_publishes.contains_key(stream)
    }

    fn reaches_lasting_queue(
        &mut self,
        recording: &Recording,
        exports: &Exports,
        index: usize,
        properties: &Properties,
    ) -> bool {
        if std::mem::replace(&mut self.requests, recording.requests.len()) != recording.requests.len() {
            self.lasting.clear();
        }
        let publish = &recording.publishes[index];
        *self.lasting.entry(Rc::clone(&publish.address)).or_insert_with_key(|address| {
            let disturbances = Disturbances::default();
            let topology = Topology::of(recording, exports, &disturbances);
            let route = topology.route(&address.exchange, &[&address.key], &properties.headers, Window::at(publish.at));
            let is_lasting = |queue: &QueueId| !topology.rules(*queue, publish.at).is_temporary();
            let may_have_other_queues = route.is_incomplete || route.may_use_headers;
            may_have_other_queues || route.queues.keys().any(is_lasting)
        })
    }

    fn classify_delivery(&mut self, recording: &Recording, limits: &Limits, index: usize) -> Class {
        let delivery = &recording.deliveries[index];
        let class = match delivery.publish {
            Some(publish) => {
                let count = self.deliveries.entry((publish, delivery.queue)).or_default();
                *count += 1;
                match self.by_publish[publish] {
                    Class::Progress if *count > ROUNDS_MAX => Class::Loop(publish),
                    Class::Progress if *count > 1 => Class::Attempt,
                    class => class,
                }
            }
            None if delivery.redelivered => Class::Attempt,
            None => {
                if !recording.sees_all_clients && delivery.at >= limits.sources_due() {
                    self.endless = Some(Endless::OtherProducers(recording.queue(delivery.queue).to_string()));
                }
                Class::Progress
            }
        };
        if !delivery.no_ack {
            // An ack ends a loop of redeliveries, but not a loop of publishes.
            let of_ack = delivery.publish.map_or(Class::Progress, |publish| self.by_publish[publish]);
            self.unsettled.insert((delivery.channel, delivery.tag), of_ack);
        }
        class
    }

    fn classify_settle(&mut self, of_ack: Option<Class>, settle: Settle, at: Time, limits: &Limits) -> Class {
        match (of_ack, settle) {
            (Some(Class::Lingering(published)), Settle::Ack { .. }) if published + limits.quiet <= at => {
                self.slow_ack_at = Some(at);
                Class::Progress
            }
            (Some(class @ (Class::Background | Class::Lingering(_))), _) | (Some(class), Settle::Ack { .. }) => class,
            (None, Settle::Ack { multiple: true }) => Class::Progress,
            _ => Class::Attempt,
        }
    }
}
