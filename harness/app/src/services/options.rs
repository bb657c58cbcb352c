//! The options of a command. Each is a pair of words, `--NAME VALUE`, so a value can be any text.

use std::{env, path::PathBuf, str::FromStr};

use crate::services::Error;

#[derive(Clone, Debug, Default)]
pub(crate) struct Options(Vec<(String, String)>);

impl Options {
    pub fn parse(words: impl IntoIterator<Item = String>) -> Result<Self, Error> {
        let mut words = words.into_iter();
        let mut options = Vec::new();
        while let Some(word) = words.next() {
            let option = word.strip_prefix("--").map(str::to_owned).zip(words.next());
            options.push(option.ok_or_else(|| Error::Usage(format!("`{word}` is not an option with a value")))?);
        }
        Ok(Self(options))
    }

    pub fn all(&self, name: &str) -> impl Iterator<Item = &str> {
        self.0.iter().filter(move |(other, _)| other == name).map(|(_, value)| value.as_str())
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.all(name).next()
    }

    pub fn required<T: FromStr>(&self, name: &str) -> Result<T, Error> {
        let value = self.get(name).and_then(|value| value.parse().ok());
        value.ok_or_else(|| Error::Usage(format!("`--{name}` is missing or invalid")))
    }

    /// Returns one group for each option `name`, with that option and those that follow it.
    pub fn groups(&self, name: &str) -> Vec<Self> {
        let groups = self.0.chunk_by(|_, (next, _)| next != name);
        groups.filter(|group| group[0].0 == name).map(|group| Self(group.to_vec())).collect()
    }

    /// Returns the names and values of headers. Each `--header` is `NAME=VARIABLE`, because a value can be a secret.
    pub fn headers(&self) -> Vec<(String, String)> {
        let headers = self.all("header").filter_map(|header| header.rsplit_once('='));
        headers.map(|(name, source)| (name.to_owned(), variable(source).unwrap_or_default())).collect()
    }

    /// Returns the address on which a server listens.
    pub fn address(&self) -> &str {
        self.get("address").unwrap_or("127.0.0.1")
    }
}

/// Returns the value of a variable, unless it is empty.
pub(crate) fn variable(name: &str) -> Option<String> {
    env::var(name).ok().filter(|value| !value.is_empty())
}

pub(crate) fn required_variable(name: &str) -> Result<String, Error> {
    variable(name).ok_or_else(|| Error::Usage(format!("{name} is not set")))
}

pub(crate) fn data_folder() -> Result<PathBuf, Error> {
    required_variable("FERRET_DATA").map(PathBuf::from)
}

#[cfg(test)]
impl Options {
    pub fn of(words: &[&str]) -> Self {
        Self::parse(words.iter().map(|word| (*word).to_owned())).unwrap()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_may_look_like_an_option() {
        let options = Options::of(&["--arg", "--arg", "--route", "a", "--body", "--route", "--route", "b"]);
        assert_eq!(options.get("arg"), Some("--arg"));
        let groups = options.groups("route");
        assert_eq!(Vec::from_iter(groups.iter().map(|group| group.get("body"))), [Some("--route"), None]);
        assert!(Options::parse(["--name".to_owned()]).is_err());
    }
}
