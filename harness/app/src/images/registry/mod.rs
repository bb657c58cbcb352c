//! Pulls from a registry, as the OCI distribution specification describes.

mod credentials;
mod http;
mod login;
mod no_proxy;
mod tls;

use std::{
    cell::RefCell,
    io::{self, Read},
    time::Duration,
};

use ureq::BodyReader;
use url::Url;

use self::{
    http::{Client, Reply},
    login::Login,
};
use crate::images::{
    digest::Digest,
    error::{Problem, Result},
    manifest::{Blob, Source},
    name::Reference,
    progress::{Observer, Step},
    settings::Settings,
};

const MANIFEST_TYPES: &str = "application/vnd.oci.image.index.v1+json, application/vnd.oci.image.manifest.v1+json, \
    application/vnd.docker.distribution.manifest.list.v2+json, application/vnd.docker.distribution.manifest.v2+json";
const REQUEST_ATTEMPTS: u32 = 3;
/// A longer wait means that a quota is used up.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);
const RESUMES_MAX: u32 = 5;

pub(crate) struct Registry<'a> {
    settings: &'a Settings,
    reference: &'a Reference,
    observer: Observer<'a>,
    client: Client,
    /// The value of the `Authorization` header, after a login.
    authorization: RefCell<Option<String>>,
}

impl<'a> Registry<'a> {
    pub fn connect(settings: &'a Settings, reference: &'a Reference, observer: Observer<'a>) -> Result<Self> {
        settings.check_pull_allowed()?;
        observer.begin(Step::Connecting);
        let client = Client::new(settings, &reference.registry)?;
        Ok(Self { settings, reference, observer, client, authorization: RefCell::default() })
    }

    /// Returns the index or the manifest that the reference names.
    pub fn read_top_manifest(&self) -> Result<Vec<u8>> {
        let Some(digest) = &self.reference.digest else { return self.get_manifest(&self.reference.tag) };
        let bytes = self.read_manifest(digest)?;
        digest.verify(&Digest::of(&bytes))?;
        Ok(bytes)
    }

    fn get_manifest(&self, version: &str) -> Result<Vec<u8>> {
        let url = self.url("manifests", version);
        self.retry(|| self.get(&url, &[("accept", MANIFEST_TYPES)])?.into_document())
    }

    /// Returns the bytes of a blob from `offset` on.
    fn get_blob(&self, digest: &str, offset: u64) -> Result<BodyReader<'static>> {
        let range = format!("bytes={offset}-");
        let headers: &[_] = if offset == 0 { &[] } else { &[("range", range.as_str())] };
        let reply = match self.get(&self.url("blobs", digest), headers) {
            Err(Problem::NotFound { .. }) => return Err(Problem::MissingPart(digest.to_owned())),
            reply => reply?,
        };

        // A server may ignore the range, and send the whole blob.
        let repeated = if reply.status() == 206 { 0 } else { offset };
        let mut body = reply.response.into_body().into_reader();
        io::copy(&mut body.by_ref().take(repeated), &mut io::sink()).map_err(|_| http::cut_off(&reply.url))?;
        Ok(body)
    }

    fn get(&self, url: &Url, headers: &[(&str, &str)]) -> Result<Reply> {
        let mut reply = self.client.get(url, headers, self.authorization.borrow().as_deref())?;

        // A token can expire before any request. The target of a redirect must not be able to ask for the password.
        if reply.is_refusal() && reply.url.origin() == url.origin() {
            let login = Login::find(self.settings, self.reference, self.observer);
            let Some(authorization) = login.answer(&self.client, &reply)? else { return Err(login.refused()) };

            reply = self.client.get(url, headers, Some(&authorization))?;
            if reply.is_refusal() && reply.url.origin() == url.origin() {
                return Err(login.refused());
            }
            self.authorization.replace(Some(authorization));
        }
        reply.require_success(&self.reference.registry)
    }

    fn retry<T>(&self, request: impl Fn() -> Result<T>) -> Result<T> {
        for attempt in 1..REQUEST_ATTEMPTS {
            let mut pause = self.settings.retry_pause * attempt;
            match request() {
                Err(Problem::Network { .. } | Problem::Status { status: 500.., .. }) => {}
                Err(Problem::RateLimited { retry_after, .. }) if retry_after.is_none_or(|it| it <= RETRY_AFTER_MAX) => {
                    pause = retry_after.unwrap_or(pause);
                    self.observer.begin(Step::RateLimited { pause });
                }
                result => return result,
            }
            self.observer.pause(pause)?;
        }
        request()
    }

    fn url(&self, kind: &str, name: &str) -> Url {
        let mut url = self.client.base.clone();
        url.set_path(&format!("/v2/{}/{kind}/{name}", self.reference.repository));
        url
    }
}

impl Source for Registry<'_> {
    fn address(&self, digest: &Digest) -> String {
        digest.to_string()
    }

    fn read_manifest(&self, digest: &Digest) -> Result<Vec<u8>> {
        self.get_manifest(&digest.to_string())
    }

    fn open_blob(&self, blob: &Blob) -> Result<Box<dyn Read + '_>> {
        let body = self.retry(|| self.get_blob(&blob.address, 0))?;
        let download = Download { registry: self, digest: blob.address.clone(), body, offset: 0, resumes: 0 };
        Ok(Box::new(download.take(blob.size)))
    }

    fn is_remote(&self) -> bool {
        true
    }
}

/// Reads a blob, and resumes after a broken connection. The caller stops at the blob's size, so each end is too early.
struct Download<'a> {
    registry: &'a Registry<'a>,
    digest: String,
    body: BodyReader<'static>,
    offset: u64,
    resumes: u32,
}

impl Download<'_> {
    fn resume(&mut self) -> Result<()> {
        let registry = self.registry;
        if self.resumes == RESUMES_MAX {
            return Err(http::cut_off(&registry.client.base));
        }

        registry.observer.pause(registry.settings.retry_pause * self.resumes)?;
        self.resumes += 1;
        self.body = registry.retry(|| registry.get_blob(&self.digest, self.offset))?;
        Ok(())
    }
}

impl Read for Download<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while !buffer.is_empty() {
            if let Ok(count @ 1..) = self.body.read(buffer) {
                self.offset += count as u64;
                return Ok(count);
            }
            self.resume().map_err(io::Error::other)?;
        }
        Ok(0)
    }
}
