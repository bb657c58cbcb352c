//! Reads the logins that `docker login` and `podman login` have stored. No type here implements `Debug`.

use std::{cmp::Reverse, collections::BTreeMap, fs, path::Path, process::Command, time::Duration};

use base64::{Engine, prelude::BASE64_STANDARD};
use serde::Deserialize;

use crate::images::{
    error::{Problem, Result},
    name::{DOCKER_HUB, Reference, canonical_registry},
    program,
    progress::Observer,
    settings::Settings,
};

/// A helper may ask the user to unlock a keychain.
const HELPER_TIMEOUT: Duration = Duration::from_secs(120);

/// After a login in the browser, Docker stores the OAuth tokens of the user's account under the registry's URL with
/// these endings. They are not meant for the registry. See `cli/internal/oauth/manager/manager.go` in `docker/cli`.
const ACCOUNT_TOKENS: [&str; 2] = ["/access-token", "/refresh-token"];

pub(super) enum Credential {
    /// `USER:PASSWORD` in Base64.
    Password(String),
    /// An OAuth 2 refresh token.
    IdentityToken(String),
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct CredentialFile {
    auths: Option<BTreeMap<String, StoredLogin>>,
    cred_helpers: Option<BTreeMap<String, String>>,
    creds_store: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct StoredLogin {
    auth: String,
    username: String,
    password: String,
    identitytoken: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct HelperReply {
    username: String,
    secret: String,
}

pub(super) fn read(
    path: &Path,
    settings: &Settings,
    image: &Reference,
    observer: Observer,
) -> Result<Option<Credential>> {
    if !path.is_file() {
        return Ok(None);
    }
    let file = fs::read(path).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
    let file: CredentialFile = file.ok_or_else(|| Problem::InvalidCredentials(path.to_owned()))?;

    let helper = best_match(file.cred_helpers.unwrap_or_default(), image).or(file.creds_store).unwrap_or_default();
    if !helper.is_empty()
        && let Some(credential) = ask_helper(&format!("docker-credential-{helper}"), settings, image, observer)?
    {
        return Ok(Some(credential));
    }

    let login = best_match(file.auths.unwrap_or_default(), image).unwrap_or_default();
    if !login.identitytoken.is_empty() {
        Ok(Some(Credential::IdentityToken(login.identitytoken)))
    } else if !login.auth.is_empty() {
        // The program `base64` breaks long lines.
        Ok(Some(Credential::Password(login.auth.split_whitespace().collect())))
    } else {
        Ok(password(&login.username, &login.password))
    }
}

/// A key is a host, a host with a namespace, or a URL, whose path is no namespace.
///
/// The longest namespace wins. Among equal ones, the key that `docker login` writes wins, and then the shortest one.
fn best_match<T>(entries: BTreeMap<String, T>, image: &Reference) -> Option<T> {
    let matching = entries.into_iter().filter_map(|(key, value)| {
        let (host, namespace) = match key.split_once("://") {
            Some(_) if ACCOUNT_TOKENS.iter().any(|token| key.ends_with(token)) => return None,
            Some((_, address)) => (address.split('/').next()?, ""),
            None => key.split_once('/').unwrap_or((&key, "")),
        };
        let is_match =
            canonical_registry(host) == image.registry && Path::new(&image.repository).starts_with(namespace);
        let rank = (namespace.len(), key == server_address(image), Reverse(key.len()));
        is_match.then_some((rank, value))
    });
    matching.max_by_key(|(rank, _)| *rank).map(|(_, value)| value)
}

/// Returns the name under which Docker stores the login of the image's registry.
fn server_address(image: &Reference) -> &str {
    if image.registry == DOCKER_HUB { "https://index.docker.io/v1/" } else { &image.registry }
}

fn ask_helper(name: &str, settings: &Settings, image: &Reference, observer: Observer) -> Result<Option<Credential>> {
    let server = server_address(image);
    let failed = Problem::CredentialHelper(name.to_owned());
    let Some(path) = settings.find_program(name) else { return Err(failed) };
    let Ok(output) = program::run(Command::new(path).arg("get"), server, HELPER_TIMEOUT, observer) else {
        return Err(failed);
    };

    if !output.status.success() {
        return if output.stdout.starts_with(b"credentials not found") { Ok(None) } else { Err(failed) };
    }
    let reply: HelperReply = serde_json::from_slice(&output.stdout).map_err(|_| failed)?;
    if reply.username == "<token>" {
        return Ok(Some(Credential::IdentityToken(reply.secret)));
    }
    Ok(password(&reply.username, &reply.secret))
}

fn password(user: &str, password: &str) -> Option<Credential> {
    if password.is_empty() {
        return None;
    }
    Some(Credential::Password(BASE64_STANDARD.encode(format!("{user}:{password}"))))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key_for(image: &str) -> Option<&'static str> {
        let keys = ["https://index.docker.io/v1/", "a.invalid", "a.invalid/shop", "b.invalid:5000"];
        key_among(&keys, image)
    }

    fn key_among(keys: &[&'static str], image: &str) -> Option<&'static str> {
        best_match(keys.iter().map(|key| (key.to_string(), *key)).collect(), &Reference::parse(image).unwrap())
    }

    #[test]
    fn a_login_applies_only_to_its_host_port_and_namespace() {
        assert_eq!(key_for("postgres"), Some("https://index.docker.io/v1/"));
        assert_eq!(key_for("a.invalid/shop/api"), Some("a.invalid/shop"));
        assert_eq!(key_for("a.invalid/shopping/api"), Some("a.invalid"));
        assert_eq!(key_for("b.invalid/api"), None);
        assert_eq!(key_for("a.invalid.invalid/api"), None);
    }

    #[test]
    fn the_tokens_of_a_docker_account_are_no_login_of_the_registry() {
        let tokens = ["https://index.docker.io/v1/access-token", "https://index.docker.io/v1/refresh-token"];
        let with_login = ["https://index.docker.io/v1/", tokens[0], tokens[1]];
        assert_eq!(key_among(&with_login, "postgres"), Some("https://index.docker.io/v1/"));
        assert_eq!(key_among(&tokens, "postgres"), None);
    }

    #[test]
    fn the_key_that_docker_writes_wins_over_other_spellings() {
        let hub = ["docker.io", "https://index.docker.io/v1/", "registry-1.docker.io"];
        assert_eq!(key_among(&hub, "postgres"), Some("https://index.docker.io/v1/"));

        let urls = ["https://a.invalid/v2/", "https://a.invalid/v2/team"];
        assert_eq!(key_among(&["a.invalid", urls[0]], "a.invalid/api"), Some("a.invalid"));
        assert_eq!(key_among(&urls, "a.invalid/api"), Some("https://a.invalid/v2/"));
    }
}
