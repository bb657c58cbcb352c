//! Redis, with RESP2 and RESP3. Each command gets one value as its reply, except that subscribing and unsubscribing
//! get one confirmation for each channel.

mod commands;
mod resp;

use std::collections::VecDeque;

pub(crate) use self::commands::command_names;
use self::resp::{Command, CommandReader, Value, ValueReader};
use crate::wire::{
    Protocol, Refusal, Reply, RequestKind, ServerError,
    Transaction::{Committed, Open, RolledBack},
    chunk::{ClientChunk, ServerChunk},
    decoder::{Decoder, Opaque, enqueue},
};

#[derive(Default)]
pub(crate) struct Redis {
    commands: CommandReader,
    values: ValueReader,
    unanswered: VecDeque<Unanswered>,
    /// Whether a request was unanswered at the first byte of the server's current value.
    may_be_reply: bool,
    /// The client has sent MULTI, and not yet EXEC or DISCARD.
    is_in_multi: bool,
    /// The server has sent a type that only RESP3 has, so an array is never a push.
    is_resp3: bool,
    subscriptions: Subscriptions,
    unanswered_subscription_changes: usize,
}

struct Unanswered {
    name: String,
    kind: RequestKind,
    is_in_multi: bool,
    /// For a change of subscriptions, the number of confirmations still to come. Zero means all subscriptions.
    confirmations: Option<u64>,
}

/// The numbers of subscriptions, according to the server's confirmations.
#[derive(Default, PartialEq)]
struct Subscriptions {
    channels: u64,
    patterns: u64,
    shard_channels: u64,
}

impl Subscriptions {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Applies a value if it is a confirmation, and returns the remaining number of subscriptions of its type.
    fn confirm(&mut self, value: &Value) -> Option<u64> {
        let total = value.last_integer?;
        let (own, counted_with_it) = match value.first_string.as_deref()? {
            b"subscribe" | b"unsubscribe" => (&mut self.channels, self.patterns),
            b"psubscribe" | b"punsubscribe" => (&mut self.patterns, self.channels),
            b"ssubscribe" | b"sunsubscribe" => (&mut self.shard_channels, 0),
            _ => return None,
        };
        *own = total.saturating_sub(counted_with_it);
        Some(*own)
    }
}

impl Decoder for Redis {
    fn protocol(&self) -> Protocol {
        Protocol::Redis
    }

    fn client_sent(&mut self, chunk: &mut ClientChunk) -> Result<(), Opaque> {
        while let Some(command) = self.commands.read(&mut chunk.input)? {
            self.command(command, chunk)?;
        }
        Ok(())
    }

    fn server_sent(&mut self, chunk: &mut ServerChunk) -> Result<(), Opaque> {
        while chunk.input.peek().is_some() {
            if self.values.is_between_values() {
                self.may_be_reply = !self.unanswered.is_empty();
            }
            let is_complete = self.values.read(&mut chunk.input)?;
            let is_push = self.is_push();
            let is_reply = self.may_be_reply && (!is_push || self.confirms_oldest_request());
            chunk.pass(is_reply);
            if is_complete && let Some(reply) = self.end_value(is_push, is_reply) {
                chunk.end_reply(reply);
            }
        }
        Ok(())
    }

    fn refusal(&self, error: ServerError) -> Option<Refusal> {
        (error == ServerError::Loading).then(|| Refusal::Replace {
            request: b"*1\r\n$4\r\nPING\r\n".to_vec(),
            reply: Some(b"-LOADING Redis is loading the dataset in memory\r\n".to_vec()),
        })
    }
}

impl Redis {
    fn command(&mut self, mut command: Command, chunk: &mut ClientChunk) -> Result<(), Opaque> {
        let Some(name) = command.name else {
            chunk.pass();
            return Ok(());
        };
        let switches_replies = name == "CLIENT"
            && command.first_arguments.first().is_some_and(|first| first.eq_ignore_ascii_case("REPLY"));
        if switches_replies || matches!(name.as_str(), "MONITOR" | "SYNC" | "PSYNC") {
            return Err(Opaque);
        }
        let mut request = commands::describe(&name, &command.first_arguments);
        request.values = command.values.take_new();
        let is_plain = !self.is_in_multi && self.subscriptions.is_empty() && self.unanswered_subscription_changes == 0;
        if is_plain && chunk.has_request_start() && commands::is_refused_while_loading(&name, request.kind) {
            request.errors.push(ServerError::Loading);
        }
        let changes_subscriptions = name.ends_with("SUBSCRIBE") && !self.is_in_multi;
        self.unanswered_subscription_changes += usize::from(changes_subscriptions);
        let ends_multi = matches!(name.as_str(), "EXEC" | "DISCARD" | "RESET");
        self.is_in_multi = !ends_multi && (self.is_in_multi || name == "MULTI");
        let confirmations = changes_subscriptions.then_some(command.argument_count);
        enqueue(
            &mut self.unanswered,
            Unanswered { name, kind: request.kind, is_in_multi: self.is_in_multi, confirmations },
        )?;
        chunk.announce(request);
        Ok(())
    }

    /// Whether the current value is a message or a confirmation, or may still turn out to be one.
    fn is_push(&self) -> bool {
        let value = &self.values.value;
        let expects_confirmation = self.unanswered.front().is_some_and(|request| request.confirmations.is_some());
        let arrays_are_pushes = !self.is_resp3 && (expects_confirmation || !self.subscriptions.is_empty());
        match value.marker {
            Some(b'*') => arrays_are_pushes && value.first_string.as_deref() != Some(b"pong"),
            Some(b'>') => true,
            _ => false,
        }
    }

    fn confirms_oldest_request(&self) -> bool {
        let push_type = self.values.value.first_string.as_deref().unwrap_or_default();
        let oldest = self.unanswered.front().filter(|request| request.confirmations.is_some());
        oldest.is_some_and(|request| request.name.as_bytes().eq_ignore_ascii_case(push_type))
    }

    /// Returns the reply if the value that was just read ends one.
    fn end_value(&mut self, is_push: bool, is_reply: bool) -> Option<Reply> {
        let value = &self.values.value;
        let remaining_subscriptions = if is_push { self.subscriptions.confirm(value) } else { None };
        self.is_resp3 |= matches!(value.marker, Some(b'>' | b'%'));
        let request = self.unanswered.front_mut().filter(|_| is_reply)?;
        match &mut request.confirmations {
            Some(0) if remaining_subscriptions.is_some_and(|count| count > 0) => return None,
            Some(count @ 2..) if is_push => {
                *count -= 1;
                return None;
            }
            _ => {}
        }
        let request = self.unanswered.pop_front()?;
        self.unanswered_subscription_changes -= usize::from(request.confirmations.is_some());
        if request.name == "RESET" {
            self.subscriptions = Subscriptions::default();
        }
        if matches!(request.name.as_str(), "RESET" | "HELLO") && matches!(value.marker, Some(b'+' | b'*')) {
            self.is_resp3 = false;
        }
        Some(if is_push { Reply::success("OK", Committed) } else { reply(&request, value) })
    }
}

fn reply(request: &Unanswered, value: &Value) -> Reply {
    let text = String::from_utf8_lossy(value.first_string.as_deref().unwrap_or_default());
    // Only the PING of a refusal gives this reply to another command.
    if value.marker == Some(b'+') && text == "PONG" && request.name != "PING" {
        return Reply::error("LOADING", RolledBack);
    }
    let is_error = matches!(value.marker, Some(b'-' | b'!'));
    let is_aborted_exec = request.kind == RequestKind::Commit && value.marker == Some(b'_');
    let is_discarded = request.kind == RequestKind::Rollback || request.name == "RESET";
    let transaction = match request.is_in_multi {
        true => Open,
        false if is_error || is_aborted_exec || is_discarded => RolledBack,
        false => Committed,
    };
    if is_error {
        let code = text.split(' ').next().filter(|code| code.bytes().all(|byte| byte.is_ascii_uppercase()));
        return Reply::error(code.unwrap_or_default(), transaction);
    }
    match (value.marker, value.length) {
        (_, Some(length)) => Reply::with_rows(length, transaction),
        (Some(b'_'), _) => Reply { rows: Some(0), ..Reply::success("nil", transaction) },
        (Some(b':'), _) => {
            let rows = value.last_integer.filter(|_| commands::counts_changes(&request.name));
            Reply { rows, ..Reply::success("integer", transaction) }
        }
        // A script can put any text into a status reply.
        (Some(b'+'), _) if matches!(&*text, "OK" | "QUEUED" | "PONG") => Reply::success(&text, transaction),
        _ => Reply::success("value", transaction),
    }
}
