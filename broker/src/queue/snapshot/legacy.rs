//! Converts queue snapshots of formats 1 and 2 to the current representation.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::{Saved, SavedMessage};
use crate::{
    queue::{
        Acks, ChannelKey, ConsumerKey, Message, MessageAttributes, MessageNumber, consumers::Consumer,
        messages::Recipient,
    },
    session::Sessions,
};

/// A format 2 snapshot, which has no TTLs and no exclusive consumers.
#[derive(Deserialize)]
pub(super) struct Saved2 {
    sessions: Sessions,
    number_last: u64,
    ticket_last: u64,
    consumers: BTreeMap<ConsumerKey, Consumer2>,
    ready: Vec<SavedMessage2>,
    held: Vec<(SavedMessage2, ChannelKey, Recipient)>,
    ended: bool,
}

#[derive(Deserialize)]
struct Consumer2 {
    acks: Acks,
    prefetch: Option<u32>,
    held: u32,
    ticket: Option<u64>,
    priority: i32,
}

#[derive(Deserialize)]
struct SavedMessage2 {
    number: MessageNumber,
    count: u32,
    failures: u32,
    message: Message,
}

/// A format 1 snapshot, in which every requeue counts as a failed delivery.
#[derive(Deserialize)]
pub(super) struct Saved1 {
    sessions: Sessions,
    number_last: u64,
    ticket_last: u64,
    consumers: BTreeMap<ConsumerKey, Consumer1>,
    ready: Vec<SavedMessage1>,
    held: Vec<(SavedMessage1, ChannelKey, Recipient)>,
}

#[derive(Deserialize)]
struct Consumer1 {
    acks: Acks,
    prefetch: Option<u32>,
    held: u32,
    ticket: Option<u64>,
}

#[derive(Deserialize)]
struct SavedMessage1 {
    number: MessageNumber,
    count: u32,
    message: Message,
}

impl From<Consumer1> for Consumer2 {
    fn from(Consumer1 { acks, prefetch, held, ticket }: Consumer1) -> Self {
        Self { acks, prefetch, held, ticket, priority: 0 }
    }
}

impl From<SavedMessage1> for SavedMessage2 {
    fn from(SavedMessage1 { number, count, message }: SavedMessage1) -> Self {
        Self { number, count, failures: count, message }
    }
}

impl From<Saved1> for Saved2 {
    fn from(old: Saved1) -> Self {
        Self {
            sessions: old.sessions,
            number_last: old.number_last,
            ticket_last: old.ticket_last,
            consumers: old
                .consumers
                .into_iter()
                .map(|(key, consumer)| (key, consumer.into()))
                .collect::<BTreeMap<_, _>>(),
            ready: old.ready.into_iter().map(SavedMessage2::from).collect(),
            held: old.held.into_iter().map(|(message, by, taker)| (message.into(), by, taker)).collect(),
            ended: false,
        }
    }
}

impl From<Consumer2> for Consumer {
    fn from(Consumer2 { acks, prefetch, held, ticket, priority }: Consumer2) -> Self {
        Self { acks, prefetch, held, ticket, priority, joined: 0, exclusive: false }
    }
}

impl From<SavedMessage2> for SavedMessage {
    fn from(SavedMessage2 { number, count, failures, message }: SavedMessage2) -> Self {
        Self { number, count, failures, message, terms: MessageAttributes::default() }
    }
}

impl From<Saved2> for Saved {
    fn from(old: Saved2) -> Self {
        Self {
            sessions: old.sessions,
            number_last: old.number_last,
            ticket_last: old.ticket_last,
            consumers: old
                .consumers
                .into_iter()
                .map(|(key, consumer)| (key, consumer.into()))
                .collect::<BTreeMap<_, _>>(),
            ready: old.ready.into_iter().map(SavedMessage::from).collect(),
            held: old.held.into_iter().map(|(message, by, taker)| (message.into(), by, taker)).collect(),
            ended: old.ended,
            dead: Vec::new(),
            used_at: 0,
            ruled: None,
        }
    }
}
