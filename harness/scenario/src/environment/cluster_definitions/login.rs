//! The login of `AMQP_URL`: the values of `user`, `password` and `vhost` of `[cluster]`.

use percent_encoding::utf8_percent_encode;

use crate::{
    Scenario,
    application::GUEST,
    environment::{Environment, EnvironmentError, passwords::URL_ENCODED},
};

/// Holds a password, so it has no `Debug`.
#[derive(Clone, PartialEq, Eq)]
pub struct ClusterLogin {
    pub(super) user: String,
    pub(super) password: String,
    /// `None` for `/`.
    pub(super) vhost: Option<String>,
}

impl Default for ClusterLogin {
    fn default() -> Self {
        Self { user: GUEST.to_owned(), password: GUEST.to_owned(), vhost: None }
    }
}

impl ClusterLogin {
    /// # Errors
    /// If the user or the password refers to a variable that has no value.
    pub fn of(scenario: &Scenario) -> Result<Self, EnvironmentError> {
        let vhost = scenario.application_vhost().map(str::to_owned);
        let Some(credentials) = &scenario.application.credentials else { return Ok(Self { vhost, ..Self::default() }) };
        let environment = Environment::of(&scenario.application)?;
        let user = environment.credential("user", &credentials.user)?;
        let password = environment.credential("password", &credentials.password)?;
        Ok(Self { user, password, vhost })
    }

    /// Returns the URL for a host and port. It has no trailing `/`, because client libraries disagree on its meaning.
    pub fn url(&self, address: &str) -> String {
        let encoded = |text| utf8_percent_encode(text, URL_ENCODED);
        let path = self.vhost.as_deref().map(|vhost| format!("/{}", encoded(vhost))).unwrap_or_default();
        format!("amqp://{}:{}@{address}{path}", encoded(&self.user), encoded(&self.password))
    }

    /// Returns whether `guest` cannot log in with its usual password.
    pub fn changes_guest(&self) -> bool {
        self.user == GUEST && self.password != GUEST
    }
}
