//! Resolves the queue and exchange names that a client uses.
//!
//! On a lagging node, a name can refer to a deleted predecessor of the current queue. Requests still go to the known
//! queue without a barrier: a deleted queue's log refuses them, and the name is then resolved again. A delete needs the
//! barrier first, because a retry after a lost answer could otherwise delete two queues.

use super::{
    channel::Channel,
    error::{AmqpError, ReplyCode},
};
use crate::{
    platform::{GroupId, Platform},
    queue::Operation,
    routing::{FullName, MetaOperation, QueueRecord, Refusal},
};

impl<P: Platform> Channel<P> {
    /// Looks up a queue. Catches up with the metadata before reporting a missing queue or a transient queue on another
    /// node.
    ///
    /// # Errors
    /// 405 if the queue is private to a client of another node.
    pub(super) async fn find_queue(&mut self, name: &FullName) -> Result<Option<QueueRecord>, AmqpError> {
        let found = self.local_queue(name);
        if found.as_ref().is_some_and(|queue| !self.cluster().is_remote(queue.group)) {
            return Ok(found);
        }
        if found.is_none()
            && let Some(Some(group)) = self.cluster().private_group(name)
            && !self.cluster().is_in_other_vhost(group, &self.context.vhost)
        {
            let exists = self.execute(group, Operation::Count { channel: self.context.id }).await.is_ok();
            return if exists { Err(Refusal::locked(name).into()) } else { Ok(None) };
        }
        self.change_meta(MetaOperation::Barrier).await?;
        Ok(self.local_queue(name))
    }

    /// Returns whether `name` now refers to a different queue than the deleted queue `gone`. With stale metadata, this
    /// node may have used a queue that was since deleted and redeclared.
    pub(super) async fn was_redeclared(&mut self, name: &FullName, gone: GroupId) -> Result<bool, AmqpError> {
        if gone.is_transient() {
            return Ok(false);
        }
        self.change_meta(MetaOperation::Barrier).await?;
        Ok(self.local_queue(name).is_some_and(|queue| queue.group != gone))
    }

    pub(super) fn local_queue(&self, name: &FullName) -> Option<QueueRecord> {
        let known = self.cluster().meta().queue(name).cloned();
        let found = known.or_else(|| self.cluster().private_queue(name));
        found.filter(|queue| !self.deleted.contains(&queue.group))
    }

    /// Looks up a queue that must exist. An empty name means the queue last declared on this channel.
    ///
    /// # Errors
    /// 404 if the queue does not exist; 405 if it is exclusive to another connection.
    pub(super) async fn existing_queue(&mut self, name: &str) -> Result<(FullName, QueueRecord), AmqpError> {
        let name = self.queue_name(name)?;
        match self.find_queue(&name).await? {
            Some(queue) => {
                self.check_access(&name, &queue)?;
                Ok((name, queue))
            }
            None => Err(Refusal::no_queue(&name).into()),
        }
    }

    /// Checks that this connection may use the queue.
    ///
    /// # Errors
    /// 405 if the queue is exclusive to another connection.
    pub(super) fn check_access(&self, name: &FullName, queue: &QueueRecord) -> Result<(), AmqpError> {
        planted!(
            self,
            Ok(queue.check_access(name, self.cluster().session(), self.context.connection)?),
            ExclusiveShared => Ok(())
        )
    }

    /// Resolves a name in the client's virtual host.
    pub(super) fn full_name(&self, name: &str) -> FullName {
        let own = (&*self.context.vhost, name);
        let (vhost, name) = planted!(self, own, NameCrossesVhost => name.split_once('\0').unwrap_or(own));
        self.cluster().meta().resolve(vhost, name)
    }

    /// Returns whether the client's virtual host was deleted, in which case the connection is about to be closed.
    pub(super) fn is_vhost_deleted(&self) -> bool {
        !self.cluster().meta().has_vhost(&self.context.vhost)
    }

    /// The error for a declaration in a deleted virtual host.
    pub(super) fn vhost_deleted(&self) -> AmqpError {
        AmqpError::new(ReplyCode::NotFound, format!("vhost '{}' is deleted", self.context.vhost))
    }

    /// Returns a queue's full name. An empty name means the queue last declared on this channel.
    ///
    /// # Errors
    /// 404 if the name is empty and the channel has declared no queue.
    pub(super) fn queue_name(&self, name: &str) -> Result<FullName, AmqpError> {
        if !name.is_empty() {
            return Ok(self.full_name(name));
        }
        self.last_queue.clone().ok_or_else(|| AmqpError::new(ReplyCode::NotFound, "no previously declared queue"))
    }
}
