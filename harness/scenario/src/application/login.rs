//! The user and the virtual host with which an application connects: `user`, `password` and `vhost` of `[cluster]`.

use warren_protocol::ROOT;

use super::Application;
use crate::{
    Scenario,
    check::Checker,
    file::ClusterTable,
    values::{At, Field},
    write::{line, quoted},
};

/// The name and the password of the user that every broker starts with.
pub const GUEST: &str = "guest";

/// The keys `user` and `password` as they are written. They may refer to variables.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Credentials {
    pub user: String,
    pub password: String,
}

impl Credentials {
    pub(crate) fn write(&self, out: &mut String) {
        line(out, "user", quoted(&self.user));
        if self.password != GUEST {
            line(out, "password", quoted(&self.password));
        }
    }
}

impl Scenario {
    /// Returns the virtual host of `AMQP_URL`, unless that is `/`. With `definitions` and no user, `vhost` only selects
    /// a part of the file.
    pub fn application_vhost(&self) -> Option<&str> {
        let selects_definitions = self.definitions.file.is_some() && self.application.credentials.is_none();
        self.definitions.vhost().filter(|vhost| *vhost != ROOT && !selects_definitions)
    }

    /// Returns the virtual hosts in which the scenario's clients may declare its queues.
    pub fn client_vhosts(&self) -> impl Iterator<Item = &str> {
        [ROOT].into_iter().chain(self.application_vhost())
    }
}

impl Checker<'_> {
    /// Adds the user of `[cluster]` to `application`.
    pub(super) fn add_credentials(&mut self, table: &ClusterTable, application: &mut Application) {
        for (key, field) in [("user", &table.user), ("password", &table.password), ("vhost", &table.vhost)] {
            let Field(Some(At { value, span })) = field else { continue };
            if value.is_empty() || value.len() > usize::from(u8::MAX) || value.contains(char::is_control) {
                let label = "1 to 255 bytes, without control characters";
                let help = "correct it, or leave the key out".to_owned();
                self.problems.add(span, format!("`{key}` is not valid"), label, Some(help));
            }
        }
        let written = || [&table.user, &table.password].into_iter().filter_map(|field| field.0.as_ref());
        if application.variable_files.is_some() {
            written().for_each(|at| self.check_template(at));
        }
        let literal_password = table.password.0.as_ref().filter(|at| !at.value.contains("${"));
        application.secrets.extend(literal_password.map(|at| (at.value.clone(), at.span.clone())));
        let or_guest = |field: &Field<String>| field.value().map_or(GUEST, String::as_str).to_owned();
        let credentials = Credentials { user: or_guest(&table.user), password: or_guest(&table.password) };
        application.credentials = (written().count() > 0).then_some(credentials);
    }
}
