//! The user and permission endpoints of the management API.

use base64::{Engine, prelude::BASE64_STANDARD};
use hyper::StatusCode;
use serde_json::{Value as Json, json};

use super::{
    Management,
    changes::{created, no_content, short_string},
    join::join_all,
    objects::sorted_by_name,
    principal::ADMINISTRATOR,
    request::ApiRequest,
    response::ApiResponse,
};
use crate::{
    cluster::Cluster,
    platform::Platform,
    routing::{AccessChange, Hashing, MetaOperation, Permission, TopicPermission, User},
};

/// The permission pattern that matches every name.
const ALL: &str = ".*";

/// The password hashing algorithms, with their names in the API.
const ALGORITHMS: [(Hashing, &str); 3] = [
    (Hashing::Sha256, "rabbit_password_hashing_sha256"),
    (Hashing::Sha512, "rabbit_password_hashing_sha512"),
    // RabbitMQ has no Argon2 equivalent.
    (Hashing::Argon2, "warren_password_hashing_argon2id"),
];

/// A user as given in a request body or a definitions file.
#[derive(Clone)]
pub(super) enum UserDefinition {
    /// The password is already hashed.
    Hashed(User),
    Plaintext {
        password: String,
        tags: Vec<String>,
    },
}

impl UserDefinition {
    /// Returns the user if the password is already hashed.
    pub(super) fn hashed(&self) -> Option<&User> {
        match self {
            Self::Hashed(user) => Some(user),
            Self::Plaintext { .. } => None,
        }
    }

    pub(super) async fn into_user<P: Platform>(self, cluster: &Cluster<P>) -> User {
        match self {
            Self::Hashed(user) => user,
            Self::Plaintext { password, tags } => cluster.user(password, tags).await,
        }
    }
}

pub(super) fn full_permission() -> Permission {
    Permission { configure: ALL.to_owned(), write: ALL.to_owned(), read: ALL.to_owned() }
}

impl<P: Platform> Management<P> {
    pub(super) fn users(&self) -> Vec<Json> {
        let meta = self.cluster.meta();
        let stored = meta.access().users().map(|(name, user)| {
            let named = |(hashing, name): &(Hashing, &'static str)| (*hashing == user.hashing).then_some(*name);
            json!({
                "name": name, "password_hash": BASE64_STANDARD.encode(&user.password),
                "hashing_algorithm": ALGORITHMS.iter().find_map(named), "tags": user.tags, "limits": {},
            })
        });
        let configured = self.server.config.users.keys().filter(|name| meta.access().user(name).is_none());
        let configured = configured.map(|name| json!({"name": name, "tags": [ADMINISTRATOR], "limits": {}}));
        sorted_by_name(stored.chain(configured))
    }

    pub(super) fn permissions(&self) -> Vec<Json> {
        let meta = self.cluster.meta();
        let permission = |user: &str, vhost: &str, [configure, write, read]: [&str; 3]| json!({"user": user, "vhost": vhost, "configure": configure, "write": write, "read": read});
        let granted = meta
            .access()
            .permissions()
            .iter()
            .map(|((user, vhost), it)| permission(user, vhost, [&it.configure, &it.write, &it.read]));
        // Users from a node's configuration have full permissions in every virtual host.
        let configured = self.server.config.users.keys().filter(|name| meta.access().user(name).is_none());
        let configured: Vec<&String> = configured.collect();
        let everywhere =
            meta.vhosts().flat_map(|vhost| configured.iter().map(move |user| permission(user, vhost, [ALL; 3])));
        granted.chain(everywhere).collect()
    }

    pub(super) fn topic_permissions(&self) -> Vec<Json> {
        let meta = self.cluster.meta();
        let topics = meta.access().topics().iter();
        topics
            .map(|((user, vhost, exchange), it)| {
                json!({"user": user, "vhost": vhost, "exchange": exchange, "write": it.write, "read": it.read})
            })
            .collect()
    }

    pub(super) async fn put_user(&self, request: &ApiRequest, name: &str) -> Result<ApiResponse, ApiResponse> {
        short_string(name)?;
        let user = user(&request.json()?)?.into_user(&self.cluster).await;
        let known = self.server.has_user(name);
        self.preserve_permissions(name).await?;
        self.change_access(AccessChange::User { name: name.to_owned(), user: Some(user) }).await?;
        Ok(created(!known))
    }

    /// Creates a user together with its permissions in one virtual host. Unlike `PUT /api/users/NAME`, it replaces no
    /// user, and changes nothing unless the whole request is valid.
    pub(super) async fn add_user(&self, request: &ApiRequest) -> Result<ApiResponse, ApiResponse> {
        let body = request.json()?;
        let name = required(&body, "name")?;
        let vhost = required(&body, "vhost")?;
        required(&body, "password")?;
        short_string(name)?;
        // Such a user could not be deleted, because a path cannot have that name.
        if name.contains('\0') || name == "." || name == ".." {
            return Err(ApiResponse::bad_request("the name of a user cannot be '.' or '..', or contain a zero byte"));
        }
        let permission = permission(&body)?;
        // Hashing is slow, so it comes before the checks of the cluster's state.
        let user = user(&body)?.into_user(&self.cluster).await;

        let _only_change = self.user_changes.lock().await;
        self.cluster.catch_up().await;
        if self.server.has_user(name) {
            return Err(ApiResponse::conflict(&format!("the user '{name}' exists already: choose another name")));
        }
        if !self.cluster.meta().has_vhost(vhost) {
            return Err(ApiResponse::bad_request(format!("there is no virtual host '{vhost}': add it first")));
        }

        let create = MetaOperation::Access(AccessChange::User { name: name.to_owned(), user: Some(user) });
        self.cluster.check_level(&create).map_err(|refusal| ApiResponse::bad_request(refusal.text))?;
        let grant =
            AccessChange::Permission { user: name.to_owned(), vhost: vhost.to_owned(), permission: Some(permission) };
        // Submit both at once, so that a timeout or a closed connection cannot come between them.
        let changes = [create, MetaOperation::Access(grant)].map(|operation| self.cluster.change(operation));
        for result in join_all(changes.into_iter()).await {
            result.map_err(|refusal| ApiResponse::bad_request(refusal.text))?;
        }
        Ok(created(true))
    }

    /// Stores full permissions for a user from the node's configuration, so that the user keeps them when the API
    /// changes the password or tags.
    pub(super) async fn preserve_permissions(&self, user: &str) -> Result<(), ApiResponse> {
        if !self.server.has_user(user) || self.cluster.meta().access().user(user).is_some() {
            return Ok(());
        }
        let vhosts: Vec<String> = self.cluster.meta().vhosts().map(str::to_owned).collect();
        for vhost in vhosts {
            let permission = Some(full_permission());
            self.change_access(AccessChange::Permission { user: user.to_owned(), vhost, permission }).await?;
        }
        Ok(())
    }

    pub(super) async fn delete_user(&self, name: &str) -> Result<ApiResponse, ApiResponse> {
        if !self.server.has_user(name) {
            return Err(ApiResponse::not_found());
        }
        self.change_access(AccessChange::User { name: name.to_owned(), user: None }).await?;
        for connection in self.connections().await.iter().filter(|it| it["user"] == name) {
            // Ignore errors: the client may have disconnected meanwhile.
            let reason = format!("user '{name}' is deleted");
            self.close_connection(connection["name"].as_str().unwrap_or_default(), &reason).await.ok();
        }
        Ok(no_content())
    }

    pub(super) async fn delete_user_unless_last_administrator(&self, name: &str) -> Result<ApiResponse, ApiResponse> {
        let _only_change = self.user_changes.lock().await;
        // Another administrator may just have been deleted through another node.
        self.cluster.catch_up().await;
        if self.administrators() == [name] {
            let reason = format!("'{name}' is the last administrator with a password: add another one first");
            return Err(ApiResponse::conflict(&reason));
        }
        self.delete_user(name).await
    }

    /// Returns the administrators who have a password, and so can log in to the console.
    fn administrators(&self) -> Vec<String> {
        let meta = self.cluster.meta();
        let mut names = Vec::new();
        for (name, user) in meta.access().users() {
            if !user.password.is_empty() && user.tags.iter().any(|tag| tag == ADMINISTRATOR) {
                names.push(name.to_owned());
            }
        }
        names.extend(self.server.config.users.keys().filter(|name| meta.access().user(name).is_none()).cloned());
        names
    }

    pub(super) async fn delete_users(&self, request: &ApiRequest) -> Result<ApiResponse, ApiResponse> {
        let body = request.json()?;
        let named = body["users"].as_array().into_iter().flatten().filter_map(Json::as_str);
        // Users that do not exist count as already deleted.
        for name in named.filter(|name| self.server.has_user(name)) {
            self.delete_user(name).await?;
        }
        Ok(no_content())
    }

    pub(super) async fn set_permissions(
        &self,
        request: &ApiRequest,
        vhost: &str,
        user: &str,
    ) -> Result<ApiResponse, ApiResponse> {
        let body = request.json()?;
        let permission = permission(&body)?;
        if !self.server.has_user(user) || !self.cluster.meta().has_vhost(vhost) {
            return Err(ApiResponse::bad_request("vhost_or_user_not_found"));
        }
        if self.cluster.meta().access().user(user).is_none() {
            if permission == full_permission() {
                return Ok(no_content());
            }
            return Err(ApiResponse::bad_request(format!(
                "'{user}' is defined in the nodes' settings, which give it all permissions: first set its password \
                 with PUT /api/users/{user}, then set the permissions"
            )));
        }
        let key = (user.to_owned(), vhost.to_owned());
        let known = self.cluster.meta().access().permissions().contains_key(&key);
        let (user, vhost) = key;
        self.change_access(AccessChange::Permission { user, vhost, permission: Some(permission) }).await?;
        Ok(created(!known))
    }

    pub(super) async fn clear_permissions(&self, vhost: &str, user: &str) -> Result<ApiResponse, ApiResponse> {
        let key = (user.to_owned(), vhost.to_owned());
        if !self.cluster.meta().access().permissions().contains_key(&key) {
            return Err(ApiResponse::not_found());
        }
        let (user, vhost) = key;
        self.change_access(AccessChange::Permission { user, vhost, permission: None }).await?;
        Ok(no_content())
    }

    pub(super) async fn set_topic_permissions(
        &self,
        request: &ApiRequest,
        vhost: &str,
        user: &str,
    ) -> Result<ApiResponse, ApiResponse> {
        let body = request.json()?;
        let exchange = body["exchange"].as_str().ok_or_else(|| ApiResponse::bad_request("exchange is missing"))?;
        let permission = topic_permission(&body)?;
        self.check_vhost(vhost)?;
        if self.cluster.meta().access().user(user).flatten().is_none() {
            return Err(ApiResponse::bad_request(format!(
                "user '{user}' does not exist or is defined only in --users"
            )));
        }
        let change = AccessChange::Topics {
            user: user.to_owned(),
            vhost: vhost.to_owned(),
            exchange: exchange.to_owned(),
            permission: Some(permission),
        };
        self.change_access(change).await?;
        Ok(ApiResponse::status(StatusCode::CREATED))
    }

    /// Removes a user's topic permissions for the exchange `only`, or for all exchanges.
    pub(super) async fn clear_topic_permissions(
        &self,
        vhost: &str,
        user: &str,
        only: Option<&str>,
    ) -> Result<ApiResponse, ApiResponse> {
        let of_user = |key: &&(String, String, String)| {
            key.0 == user && key.1 == vhost && only.is_none_or(|exchange| key.2 == exchange)
        };
        let keys: Vec<_> = self.cluster.meta().access().topics().keys().filter(of_user).cloned().collect();
        if keys.is_empty() {
            return Err(ApiResponse::not_found());
        }
        for (user, vhost, exchange) in keys {
            self.change_access(AccessChange::Topics { user, vhost, exchange, permission: None }).await?;
        }
        Ok(no_content())
    }

    pub(super) async fn change_access(&self, change: AccessChange) -> Result<(), ApiResponse> {
        self.cluster
            .change(MetaOperation::Access(change))
            .await
            .map_err(|refusal| ApiResponse::bad_request(refusal.text))
    }
}

pub(super) fn user(body: &Json) -> Result<UserDefinition, ApiResponse> {
    let tags = match &body["tags"] {
        Json::Null => Vec::new(),
        Json::String(text) => text.split(',').map(str::trim).filter(|tag| !tag.is_empty()).map(str::to_owned).collect(),
        Json::Array(tags) => tags.iter().filter_map(Json::as_str).map(str::to_owned).collect(),
        other => return Err(ApiResponse::bad_request(format!("tags must be a string or a list, not {other}"))),
    };
    let hash = match body["password"].as_str() {
        // As in RabbitMQ, an empty password is not valid for a login. An empty hash disables the login.
        Some("") => Some(body["password_hash"].as_str().unwrap_or_default()),
        Some(password) => return Ok(UserDefinition::Plaintext { password: password.to_owned(), tags }),
        None => body["password_hash"].as_str(),
    };
    let hash = hash.ok_or_else(|| ApiResponse::bad_request("either password or password_hash is required"))?;
    let password = BASE64_STANDARD.decode(hash).map_err(|_| ApiResponse::bad_request("password_hash is not base64"))?;
    let hashing = match body["hashing_algorithm"].as_str() {
        None => Hashing::default(),
        Some(name) => {
            let known = ALGORITHMS.iter().find(|(_, known)| *known == name).map(|(hashing, _)| *hashing);
            known.ok_or_else(|| ApiResponse::bad_request(format!("hashing_algorithm '{name}' is not supported")))?
        }
    };
    let user = User { password, hashing, tags };
    if !user.has_valid_hash() {
        return Err(ApiResponse::bad_request("password_hash is not a valid Argon2 hash, or is too costly to verify"));
    }
    Ok(UserDefinition::Hashed(user))
}

pub(super) fn permission(body: &Json) -> Result<Permission, ApiResponse> {
    Ok(Permission {
        configure: pattern(body, "configure")?,
        write: pattern(body, "write")?,
        read: pattern(body, "read")?,
    })
}

pub(super) fn topic_permission(body: &Json) -> Result<TopicPermission, ApiResponse> {
    Ok(TopicPermission { write: pattern(body, "write")?, read: pattern(body, "read")? })
}

/// Reads a text field that must not be empty.
fn required<'a>(body: &'a Json, name: &str) -> Result<&'a str, ApiResponse> {
    match body[name].as_str() {
        None | Some("") => Err(ApiResponse::bad_request(format!("{name} is missing or empty"))),
        Some(text) => Ok(text),
    }
}

/// Reads a permission pattern from the field `name`.
///
/// # Errors
/// 400 if the field is missing or is not a valid regular expression.
fn pattern(body: &Json, name: &str) -> Result<String, ApiResponse> {
    let text = body[name].as_str().ok_or_else(|| ApiResponse::bad_request(format!("{name} is missing")))?;
    match warren_protocol::compile_pattern(text) {
        Ok(_) => Ok(text.to_owned()),
        Err(error) => Err(ApiResponse::bad_request(format!("{name} is not a valid regular expression: {error}"))),
    }
}
