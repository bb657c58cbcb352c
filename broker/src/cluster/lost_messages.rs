//! Destroys the messages that a test selects, so that the test knows exactly which ones are lost.

use super::Inner;
use crate::{
    platform::{GroupId, LossPoint, Platform, QueuedMessage},
    queue::{ChannelKey, Command, Effect, Message, MessageNumber, Operation, QueueState, Settle},
};

impl<P: Platform> Inner<P> {
    fn is_selected(&self, group: GroupId, message: &Message) -> bool {
        self.platform.destroys(QueuedMessage { group, number: None, body: &message.body })
    }

    /// Changes the operations of `command` that would enqueue or requeue a selected message.
    pub(super) fn destroy_before_apply(&self, group: GroupId, state: &QueueState, mut command: Command) -> Command {
        let Some(point) = self.platform.loss_point() else { return command };
        let session = command.session;

        // A repeated operation has no effect, so it must not count as a loss.
        let applied = state.applied(session).unwrap_or(0);
        for (_, operation) in (command.first..).zip(&mut command.operations).filter(|(it, _)| *it > applied) {
            match operation {
                Operation::Publish { channel, message } | Operation::PublishOn { channel, message, .. }
                    if point == LossPoint::Arrival && !state.has_ended() && self.is_selected(group, message) =>
                {
                    *operation = Operation::Settle { channel: *channel, messages: Vec::new(), settle: Settle::Ack };
                }
                Operation::Settle { channel, messages, settle: settle @ (Settle::Requeue | Settle::Release) }
                    if point == LossPoint::Requeue =>
                {
                    let [number] = messages[..] else { continue };
                    let is_held = state.holder(number) == Some(ChannelKey { session, channel: *channel });
                    if is_held && state.held_message(number).is_some_and(|(it, _)| self.is_selected(group, &it)) {
                        *settle = Settle::Ack;
                    }
                }
                _ => {}
            }
        }
        command
    }

    /// Removes the selected messages that are ready, or that wait to be forwarded as dead letters.
    pub(super) fn destroy_after_apply(
        &self,
        group: GroupId,
        state: &mut QueueState,
        mut effects: Vec<Effect>,
    ) -> Vec<Effect> {
        match self.platform.loss_point() {
            Some(LossPoint::Ready) => state.destroy_ready(&|message| self.is_selected(group, message)),
            Some(LossPoint::DeadLetter) => {
                let destroyed: Vec<MessageNumber> = state.destroy_dead(&|message| self.is_selected(group, message));
                effects.extend(destroyed.into_iter().map(|message| Effect::Settled { message }));
            }
            Some(LossPoint::Arrival | LossPoint::Requeue) | None => {}
        }
        effects
    }
}
