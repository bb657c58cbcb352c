//! The requests of the tenant client, which acts as several users in two virtual hosts, one request at a time.

use crate::{Event, EventKind, History, Nanos};

/// A user, who has permissions in one virtual host only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct User {
    pub name: &'static str,
    pub vhost: &'static str,
    pub configure: bool,
    pub write: bool,
    pub read: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Operation {
    /// Declares the queue, and binds it to `amq.direct` by its name.
    Declare,
    /// Publishes a mandatory message with this number.
    Publish(u64),
    /// Takes one message without an ack.
    Get,
    Purge,
    Delete,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Reply {
    /// For a publish: it was confirmed, and not returned.
    Done,
    Message(u64),
    /// The queue is empty or does not exist, or the message was returned.
    Nothing,
    /// The user lacks a permission.
    Refused,
    /// The request may still take effect at any time.
    Unknown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Request {
    pub user: User,
    pub vhost: &'static str,
    pub queue: &'static str,
    pub operation: Operation,
}

/// A request, its reply, and the time of that reply.
pub type Call = (Request, Reply, Nanos);

impl History {
    /// Returns the requests of the tenant client, in the order of their replies.
    pub fn tenant_calls(&self) -> Vec<Call> {
        let call = |event: &Event| match &event.kind {
            EventKind::TenantCall { request, reply } => Some((**request, *reply, event.at)),
            _ => None,
        };
        self.events.iter().filter_map(call).collect()
    }
}

impl Request {
    pub fn is_permitted(&self) -> bool {
        self.vhost == self.user.vhost
            && match self.operation {
                Operation::Declare | Operation::Delete => self.user.configure,
                Operation::Publish(_) => self.user.write,
                Operation::Get | Operation::Purge => self.user.read,
            }
    }

    /// Describes the request as a predicate of its user.
    pub fn describe(&self, reply: Reply) -> String {
        let action = match self.operation {
            Operation::Declare => "declare".to_owned(),
            Operation::Publish(number) => format!("publish message {number} to"),
            Operation::Get => "get a message from".to_owned(),
            Operation::Purge => "purge".to_owned(),
            Operation::Delete => "delete".to_owned(),
        };
        let result = match reply {
            Reply::Done => "succeeded".to_owned(),
            Reply::Message(number) => format!("got message {number}"),
            Reply::Nothing => "found nothing".to_owned(),
            Reply::Refused => "was refused".to_owned(),
            Reply::Unknown => "got no answer".to_owned(),
        };
        format!("tried to {action} {:?} in virtual host {:?}, and {result}", self.queue, self.vhost)
    }
}
