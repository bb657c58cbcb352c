//! The reasons why a run on an existing cluster does not start, or ends without a verdict.

const OWN_CLUSTER: &str = "or let Ferret start the cluster with `--broker rabbitmq`";

/// A conflict between a run and the other users or the definitions of its cluster. The broker is never to blame.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Conflict {
    #[error(
        "the queue `{queue}` is in use (messages: {messages}, consumers: {consumers}), so Ferret leaves it alone. \
         Test another queue or another virtual host. If an interrupted run has left these messages, purge the queue"
    )]
    InUse { queue: String, messages: u32, consumers: u32 },
    #[error(
        "the queue `{queue}` drops its oldest message when it is full, so this run could push out another program's \
         message. Give it the overflow `reject-publish`, {OWN_CLUSTER}"
    )]
    DropsOldest { queue: String },
    #[error(
        "the queue `{queue}` has a delivery limit of 0, so Ferret could not return another program's message to it. \
         Raise the limit, {OWN_CLUSTER}"
    )]
    DropsReturned { queue: String },
    #[error(
        "`{request}` of the admins `{group}` could remove another program's messages or bindings. Remove that \
         request, {OWN_CLUSTER}"
    )]
    AdminRequest { group: String, request: &'static str },
    #[error("the queue `{queue}` exists, and {difference}. Change `[[queues]]`, or test another queue")]
    Differs { queue: String, difference: &'static str },
    #[error("cannot inspect the queue `{queue}`: {reason}. Check the URL of --broker, and its user's permissions")]
    Unreadable { queue: String, reason: String },
    #[error(
        "the broker refused a declaration of the application: {reason}. Declare what the cluster has, or use another \
         virtual host"
    )]
    Refused { reason: String },
    #[error(
        "the run has no verdict, because a message that it did not publish arrived in the queue `{queue}`. Ferret \
         stopped, and left that message in the queue, where some of the run's may be too. Stop the other \
         publisher, or connect it through AMQP_URL"
    )]
    OtherMessage { queue: String },
    #[error(
        "the run has no verdict, because another program consumes from the queue `{queue}`, and may have taken its \
         messages. Stop that consumer, or test another queue"
    )]
    OtherConsumer { queue: String },
}

impl Conflict {
    /// Returns false if the set-up was valid, and another program has disturbed the run.
    pub fn is_of_setup(&self) -> bool {
        !matches!(self, Self::OtherMessage { .. } | Self::OtherConsumer { .. })
    }
}
