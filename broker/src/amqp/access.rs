//! Authentication of clients and permission checks on queues and exchanges. The rules and error texts are RabbitMQ's.
//!
//! Before refusing a client, this node catches up with the cluster metadata. Users and permissions are often created
//! through another node just before they are needed.

use std::{
    collections::BTreeSet,
    net::SocketAddr,
    sync::{Arc, OnceLock},
    time::Duration,
};

use super::{
    Server,
    channel::Channel,
    connection::Peer,
    error::{AmqpError, ReplyCode},
    handshake::{Authenticator, VhostRefusal},
};
use crate::{
    platform::Platform,
    routing::{ExchangeKind, Named, Right, User, equal_in_constant_time},
};

/// The well-known default user.
const GUEST: &str = "guest";

/// The reason given when `guest` tries to log in from another machine.
pub(crate) const GUEST_IS_LOCAL: &str = "this user can only log in from localhost: add a user";

/// How long to wait for current metadata before refusing a client. Without a majority, catching up never completes.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3);

/// A channel's permission cache is cleared when it exceeds this many entries.
const CACHED_PERMISSIONS_MAX: usize = 1000;

/// The user tag that allows publishing with another user's `user-id` property.
const IMPERSONATOR: &str = "impersonator";

/// The name that permission patterns use for the default exchange.
const DEFAULT_EXCHANGE: &str = "amq.default";

/// The permission checks that a channel has already passed.
#[derive(Default)]
pub(super) struct PermissionCache {
    /// The metadata's count of permission changes when the cache was created. The cache is stale if the count differs.
    changes: u64,
    all: BTreeSet<(Right, String)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Queue,
    Exchange,
}

impl<P: Platform> Server<P> {
    /// Returns whether the user may log in from `peer` (`host:port`), without checking the password. As in RabbitMQ,
    /// `guest` can be restricted to loopback addresses. That includes an imported `guest`, because RabbitMQ's exports
    /// have it with its well-known password.
    pub(crate) fn allows_login_from(&self, name: &str, peer: &str) -> bool {
        let is_loopback = |peer: SocketAddr| peer.ip().to_canonical().is_loopback();
        name != GUEST || !self.config.guest_is_local || peer.parse().map_or(true, is_loopback)
    }

    /// Returns whether the user exists and the password is correct.
    pub(crate) async fn is_valid_login(&self, name: &str, password: &[u8]) -> bool {
        let user = self.stored_user(name);
        if self.verify_password(name, user.as_ref(), password).await {
            return true;
        }
        self.refresh_metadata().await;
        // Hashing is slow, so check the password again only if the user's record has changed.
        let refreshed = self.stored_user(name);
        refreshed != user && self.verify_password(name, refreshed.as_ref(), password).await
    }

    /// Returns whether the user exists, in the cluster metadata or in this node's configuration.
    pub(crate) fn has_user(&self, name: &str) -> bool {
        match self.cluster.meta().access().user(name) {
            Some(user) => user.is_some(),
            None => self.config.users.contains_key(name),
        }
    }

    /// Looks up a user in the cluster metadata. Returns `Some(None)` if the user was deleted.
    fn stored_user(&self, name: &str) -> Option<Option<User>> {
        self.cluster.meta().access().user(name).map(Option::<&User>::cloned)
    }

    async fn verify_password(&self, name: &str, stored: Option<&Option<User>>, password: &[u8]) -> bool {
        match stored {
            Some(Some(user)) => self.passwords.verify(self.cluster.platform(), name, user.clone(), password).await,
            Some(None) => false,
            None => {
                let expected = self.config.users.get(name);
                expected.is_some_and(|expected| equal_in_constant_time(expected.as_bytes(), password))
            }
        }
    }

    /// Checks that the virtual host exists and that the user may access it.
    ///
    /// # Errors
    /// Fails if either check fails.
    pub(super) async fn check_vhost_access(&self, user: &str, vhost: &str) -> Result<(), VhostRefusal> {
        if !self.cluster.has_vhost(vhost).await {
            return Err(VhostRefusal::NotFound { vhost: vhost.to_owned() });
        }
        if !self.cluster.meta().access().may_enter(user, vhost) {
            self.refresh_metadata().await;
            if !self.cluster.meta().access().may_enter(user, vhost) {
                return Err(VhostRefusal::NoPermission { vhost: vhost.to_owned(), user: user.to_owned() });
            }
        }
        Ok(())
    }

    async fn refresh_metadata(&self) {
        tokio::select! {
            biased;
            () = self.cluster.catch_up() => {}
            () = self.cluster.platform().sleep(CATCH_UP_TIMEOUT) => {}
        }
    }
}

/// Where a client connects from, and the other inputs needed to authenticate it.
pub(super) struct ClientOrigin<'a, P: Platform> {
    pub(super) server: &'a Server<P>,
    /// Set for in-process connections, whose password this node has already checked.
    pub(super) is_preauthenticated: bool,
    pub(super) peer: &'a Peer,
    /// The client's TLS certificate. See [`Platform::certificate`].
    pub(super) certificate: Arc<OnceLock<Vec<u8>>>,
}

impl<P: Platform> Authenticator for ClientOrigin<'_, P> {
    async fn is_valid_login(&self, name: &str, password: &[u8]) -> bool {
        if let Peer::Remote { from, .. } = self.peer
            && !self.server.allows_login_from(name, from)
        {
            tracing::warn!("{}: login as '{name}' refused: {GUEST_IS_LOCAL}", self.peer);
            return false;
        }
        let is_valid = self.is_preauthenticated || self.server.is_valid_login(name, password).await;
        if !is_valid {
            tracing::warn!("{}: login as '{name}' refused", self.peer);
        }
        is_valid
    }

    fn certificate_user(&self) -> Option<String> {
        self.server.config.certificate_login?.extract(self.certificate.get()?)
    }

    async fn is_user(&self, name: &str) -> bool {
        if self.server.has_user(name) {
            return true;
        }
        self.server.refresh_metadata().await;
        let is_user = self.server.has_user(name);
        if !is_user {
            tracing::warn!("{}: login as '{name}' by certificate refused: there is no such user", self.peer);
        }
        is_user
    }

    async fn check_vhost_access(&self, user: &str, vhost: &str) -> Result<(), VhostRefusal> {
        self.server.check_vhost_access(user, vhost).await
    }
}

impl<P: Platform> Channel<P> {
    /// Checks that the user has `right` on the queue or exchange `name`.
    ///
    /// # Errors
    /// 403 if the permission is missing.
    pub(super) async fn authorize(&mut self, right: Right, kind: Kind, name: &str) -> Result<(), AmqpError> {
        let name = if name.is_empty() && kind == Kind::Exchange { DEFAULT_EXCHANGE } else { name };
        if self.has_permission(right, name) {
            return Ok(());
        }
        self.refresh_metadata().await;
        if self.has_permission(right, name) {
            return Ok(());
        }
        let kind = match kind {
            Kind::Queue => "queue",
            Kind::Exchange => "exchange",
        };
        let name = self.full_name(name);
        let user = &self.context.user;
        let text = format!("{} access to {kind} {} refused for user '{user}'", right.name(), Named(&name));
        Err(AmqpError::new(ReplyCode::AccessRefused, text))
    }

    /// Checks that the user has `right` on a queue. An empty name means the queue last declared on this channel.
    pub(super) async fn authorize_queue(&mut self, right: Right, name: &str) -> Result<(), AmqpError> {
        let name = self.queue_name(name)?;
        self.authorize(right, Kind::Queue, name.name()).await
    }

    /// Checks the user's topic permission for a routing key. Only topic exchanges are restricted.
    ///
    /// # Errors
    /// 403 if the permission is missing.
    pub(super) async fn authorize_topic(&mut self, right: Right, exchange: &str, key: &str) -> Result<(), AmqpError> {
        if self.has_topic_permission(right, exchange, key) {
            return Ok(());
        }
        self.refresh_metadata().await;
        if self.has_topic_permission(right, exchange, key) {
            return Ok(());
        }
        let exchange = self.full_name(exchange);
        let user = &self.context.user;
        let right = right.name();
        let text =
            format!("{right} access to topic '{key}' in exchange {} refused for user '{user}'", Named(&exchange));
        Err(AmqpError::new(ReplyCode::AccessRefused, text))
    }

    /// Returns whether the client may set the `user-id` property of its messages to `user`.
    pub(super) fn may_publish_as(&self, user: &str) -> bool {
        let own = self.context.user.as_str();
        let is_impersonator = || {
            let meta = self.cluster().meta();
            let known = meta.access().user(own).flatten();
            known.is_some_and(|user| user.tags.iter().any(|tag| tag == IMPERSONATOR))
        };
        user == own || is_impersonator()
    }

    fn has_permission(&mut self, right: Right, name: &str) -> bool {
        let meta = self.context.server.cluster.meta();
        let access = meta.access();
        if access.user(&self.context.user).is_none() {
            return true;
        }
        if self.permission_cache.changes != access.changes() || self.permission_cache.all.len() > CACHED_PERMISSIONS_MAX
        {
            self.permission_cache = PermissionCache { changes: access.changes(), all: BTreeSet::new() };
        }
        let permission = (right, name.to_owned());
        let granted = self.permission_cache.all.contains(&permission)
            || access.may(&self.context.user, &self.context.vhost, right, name);
        if granted {
            self.permission_cache.all.insert(permission);
        }
        granted
    }

    fn has_topic_permission(&self, right: Right, exchange: &str, key: &str) -> bool {
        let meta = self.cluster().meta();
        if meta.access().topics().is_empty() {
            return true;
        }
        let is_topic = meta.exchange(&self.full_name(exchange)).is_some_and(|it| it.spec.kind == ExchangeKind::Topic);
        !is_topic || meta.access().may_topic(&self.context.user, &self.context.vhost, exchange, right, key)
    }

    async fn refresh_metadata(&mut self) {
        let server = std::rc::Rc::clone(&self.context.server);
        self.await_handling_events(async move { server.refresh_metadata().await }).await;
    }
}
