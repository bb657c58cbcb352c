//! The short password options of database clients, which health checks and scripts often use.

use std::ops::Range;

use super::{secret_value, value_at};

#[derive(Clone, Copy)]
pub(super) enum Client {
    /// `-pPASSWORD`. With a space after `-p`, the client prompts for the password.
    MySql,
    /// `-a PASSWORD`.
    Redis,
}

impl Client {
    pub(super) fn named(program: &str) -> Option<Self> {
        match program {
            "mysql" | "mysqladmin" | "mysqldump" | "mariadb" | "mariadb-admin" | "mariadb-dump" => Some(Self::MySql),
            "redis-cli" | "valkey-cli" => Some(Self::Redis),
            _ => None,
        }
    }

    /// Returns the position of the password in `text`, which begins with `option`.
    pub(super) fn password(self, before: &str, option: &str, text: &str) -> Option<Range<usize>> {
        match self {
            Self::MySql => {
                let rest = text.strip_prefix("-p")?;
                let value = value_at(before, true, rest, rest)?;
                Some(value.start + "-p".len()..value.end + "-p".len())
            }
            Self::Redis => {
                let rest = text.strip_prefix("-a").filter(|_| option == "-a")?;
                let value = secret_value(before, "--password", rest)?;
                Some(value.start + option.len()..value.end + option.len())
            }
        }
    }
}
