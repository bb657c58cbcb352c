//! Answers a registry's challenge, with basic authentication or with a token from the server that it names.

use std::path::PathBuf;

use http_auth::{ChallengeParser, ChallengeRef};
use serde::Deserialize;
use url::Url;

use super::{
    credentials::{self, Credential},
    http::{Client, Reply},
};
use crate::images::{
    error::{Problem, Result},
    name::Reference,
    progress::Observer,
    settings::Settings,
};

pub(super) struct Login<'a> {
    reference: &'a Reference,
    credential: Option<Credential>,
    /// The file that has the credential, or that names its helper.
    file: Option<PathBuf>,
    /// A broken file or helper. It is reported only after a refusal, because a public image needs no login.
    failure: Option<Problem>,
}

#[derive(Default, Deserialize)]
struct Grant {
    token: Option<String>,
    access_token: Option<String>,
}

impl<'a> Login<'a> {
    pub fn find(settings: &Settings, reference: &'a Reference, observer: Observer) -> Self {
        let mut failure = None;
        for file in settings.credential_files() {
            match credentials::read(&file, settings, reference, observer) {
                Ok(None) => {}
                Ok(credential) => return Self { reference, credential, file: Some(file), failure },
                Err(problem) => failure = failure.or(Some(problem)),
            }
        }
        Self { reference, credential: None, file: None, failure }
    }

    /// Returns the value for the `Authorization` header, or `None` if this login cannot get one.
    pub fn answer(&self, client: &Client, refusal: &Reply) -> Result<Option<String>> {
        let headers = refusal.response.headers().get_all("www-authenticate");
        let values = headers.iter().filter_map(|value| value.to_str().ok());

        let mut answer = None;
        for challenge in values.flat_map(|value| ChallengeParser::new(value).map_while(Result::ok)) {
            if challenge.scheme.eq_ignore_ascii_case("bearer") {
                return self.request_token(client, &challenge);
            }
            if challenge.scheme.eq_ignore_ascii_case("basic") {
                answer = self.basic_header();
            }
        }
        Ok(answer)
    }

    pub fn refused(self) -> Problem {
        let registry = self.reference.registry.clone();
        let problem = match self.file {
            Some(file) => Problem::LoginRefused { registry, file },
            None => Problem::LoginRequired { registry },
        };
        problem.after(self.failure)
    }

    fn request_token(&self, client: &Client, challenge: &ChallengeRef) -> Result<Option<String>> {
        let realm = parameter(challenge, "realm").and_then(|realm| Url::parse(&realm).ok());
        let mut realm = realm.ok_or(Problem::Protocol("no valid address of its token server"))?;
        let service = parameter(challenge, "service");
        let scope = format!("repository:{}:pull", self.reference.repository);
        let mut fields = vec![("scope", scope.as_str())];
        fields.extend(service.as_deref().map(|service| ("service", service)));

        let reply = if let Some(Credential::IdentityToken(token)) = &self.credential {
            fields.extend([("grant_type", "refresh_token"), ("refresh_token", token), ("client_id", "ferret")]);
            client.post(&realm, fields)?
        } else {
            realm.query_pairs_mut().extend_pairs(fields);
            client.get(&realm, &[], self.basic_header().as_deref())?
        };
        // OAuth 2 rejects an expired refresh token with status 400.
        if reply.is_refusal() || reply.status() == 400 {
            return Ok(None);
        }

        let body = reply.require_success(&self.reference.registry)?.into_document()?;
        let grant: Grant = serde_json::from_slice(&body).unwrap_or_default();
        let token = [grant.token, grant.access_token].into_iter().flatten().find(|token| !token.is_empty());
        Ok(Some(format!("Bearer {}", token.ok_or(Problem::Protocol("no token after the login"))?)))
    }

    fn basic_header(&self) -> Option<String> {
        match self.credential.as_ref()? {
            Credential::Password(encoded) => Some(format!("Basic {encoded}")),
            Credential::IdentityToken(_) => None,
        }
    }
}

fn parameter(challenge: &ChallengeRef, name: &str) -> Option<String> {
    let (_, value) = challenge.params.iter().find(|(key, _)| key.eq_ignore_ascii_case(name))?;
    Some(value.to_unescaped())
}
