//! The HTTP client for one registry: the proxy, and the rules for redirects and plain HTTP.

use std::time::Duration;

use tokio_rustls::rustls;
use ureq::{
    Agent, Body, Proxy,
    http::Response,
    unversioned::{
        resolver::DefaultResolver,
        transport::{ConnectProxyConnector, Connector, SocksConnector, TcpConnector},
    },
};
use url::{Host, Url};

use super::{no_proxy, tls::TlsConnector};
use crate::images::{
    error::{Problem, Result},
    manifest::read_document,
    name::DOCKER_HUB,
    settings::Settings,
};

const REDIRECTS_MAX: usize = 10;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
const SILENCE_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Client {
    pub base: Url,
    registry: String,
    direct: Agent,
    proxied: Agent,
    no_proxy: String,
}

pub(super) struct Reply {
    /// The URL that answered, after redirects.
    pub url: Url,
    pub response: Response<Body>,
}

impl Client {
    pub(crate) fn new(settings: &Settings, registry: &str) -> Result<Self> {
        let host = if registry == DOCKER_HUB { "registry-1.docker.io" } else { registry };
        let [plain, secure] = ["http", "https"]
            .map(|scheme| Url::parse(&format!("{scheme}://{host}/v2/")).expect("a reference has a valid host"));
        let tls = TlsConnector::new(settings, registry)?;
        let direct = agent(tls.clone(), None);

        // A TLS server answers plain HTTP with status 400, or closes the connection.
        let is_plain =
            is_loopback(&plain) && direct.get(plain.as_str()).call().is_ok_and(|reply| reply.status() != 400);
        let base = if is_plain { plain } else { secure };
        let proxied = agent(tls, settings.proxy.clone());
        Ok(Self { base, registry: registry.to_owned(), direct, proxied, no_proxy: settings.no_proxy() })
    }

    /// Follows redirects. `authorization` is dropped at the first change of scheme, host or port.
    pub(crate) fn get(&self, url: &Url, headers: &[(&str, &str)], mut authorization: Option<&str>) -> Result<Reply> {
        let mut url = url.clone();
        for _ in 0..=REDIRECTS_MAX {
            let mut request = self.agent_for(&url)?.get(url.as_str());
            for (name, value) in headers.iter().copied().chain(authorization.map(|value| ("authorization", value))) {
                request = request.header(name, value);
            }
            let response = request.call().map_err(|error| self.problem(&url, &error))?;
            if !response.status().is_redirection() {
                return Ok(Reply { url, response });
            }

            let next = response.headers().get("location").and_then(|location| url.join(location.to_str().ok()?).ok());
            let next = next.ok_or(Problem::Protocol("a redirect without a valid address"))?;
            if next.origin() != url.origin() {
                authorization = None;
            }
            url = next;
        }
        Err(Problem::Protocol("too many redirects"))
    }

    /// Follows no redirect, because the form holds a secret.
    pub(crate) fn post(&self, url: &Url, form: Vec<(&str, &str)>) -> Result<Reply> {
        let response = self.agent_for(url)?.post(url.as_str()).send_form(form);
        Ok(Reply { url: url.clone(), response: response.map_err(|error| self.problem(url, &error))? })
    }

    fn agent_for(&self, url: &Url) -> Result<&Agent> {
        if !is_allowed(&self.base, url) {
            return Err(Problem::Protocol("an address without HTTPS"));
        }
        Ok(if is_loopback(url) || no_proxy::names(&self.no_proxy, url) { &self.direct } else { &self.proxied })
    }

    fn problem(&self, url: &Url, error: &ureq::Error) -> Problem {
        let host = host_of(url);
        let reason = match error {
            ureq::Error::Io(error) if error.get_ref().is_some_and(|inner| inner.is::<rustls::Error>()) => {
                return Problem::Tls { host, registry: self.registry.clone(), reason: error.to_string() };
            }
            ureq::Error::Rustls(_) | ureq::Error::Tls(_) => {
                return Problem::Tls { host, registry: self.registry.clone(), reason: error.to_string() };
            }
            ureq::Error::Io(error) => error.to_string(),
            ureq::Error::Timeout(_) | ureq::Error::HostNotFound | ureq::Error::ConnectionFailed => error.to_string(),
            // The other messages can quote a header or a signed URL.
            ureq::Error::ConnectProxyFailed(_) => "the proxy refused the connection".to_owned(),
            _ => "a message was not valid HTTP".to_owned(),
        };
        Problem::Network { host, reason }
    }
}

impl Reply {
    pub fn status(&self) -> u16 {
        self.response.status().as_u16()
    }

    pub fn is_refusal(&self) -> bool {
        matches!(self.status(), 401 | 403)
    }

    pub fn require_success(self, registry: &str) -> Result<Self> {
        let registry = registry.to_owned();
        match self.status() {
            200 | 206 => Ok(self),
            404 => Err(Problem::NotFound { registry }),
            429 => Err(Problem::RateLimited { registry, retry_after: self.retry_after() }),
            status => Err(Problem::Status { registry, status }),
        }
    }

    /// The header has seconds or a date.
    fn retry_after(&self) -> Option<Duration> {
        let header = |name| self.response.headers().get(name)?.to_str().ok();
        if let Ok(seconds) = header("retry-after")?.parse() {
            return Some(Duration::from_secs(seconds));
        }
        let [then, now] = ["retry-after", "date"].map(|name| httpdate::parse_http_date(header(name)?).ok());
        then?.duration_since(now?).ok()
    }

    pub fn into_document(self) -> Result<Vec<u8>> {
        match read_document(self.response.into_body().into_reader()) {
            Err(Problem::Damaged(_)) => Err(cut_off(&self.url)),
            result => result,
        }
    }
}

pub(super) fn cut_off(url: &Url) -> Problem {
    Problem::Network { host: host_of(url), reason: "the data stopped before its end".to_owned() }
}

fn host_of(url: &Url) -> String {
    url[url::Position::BeforeHost..url::Position::AfterPort].to_owned()
}

/// Plain HTTP stays on this machine, and a remote registry cannot direct it at a local server.
fn is_allowed(registry: &Url, url: &Url) -> bool {
    url.scheme() == "https" || (url.scheme() == "http" && is_loopback(registry) && is_loopback(url))
}

fn is_loopback(url: &Url) -> bool {
    match url.host() {
        Some(Host::Domain(name)) => name == "localhost",
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        None => false,
    }
}

fn agent(tls: TlsConnector, proxy: Option<Proxy>) -> Agent {
    let config = Agent::config_builder()
        .proxy(proxy)
        .user_agent(concat!("ferret/", env!("CARGO_PKG_VERSION")))
        .http_status_as_error(false)
        .max_redirects(0)
        .timeout_connect(Some(CONNECT_TIMEOUT))
        .timeout_per_read(Some(SILENCE_TIMEOUT))
        .timeout_per_write(Some(SILENCE_TIMEOUT))
        .build();
    let plain =
        ().chain(SocksConnector::default()).chain(ConnectProxyConnector::default()).chain(TcpConnector::default());
    Agent::with_parts(config, plain.chain(tls), DefaultResolver::default())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allows(registry: &str, url: &str) -> bool {
        is_allowed(&registry.parse().unwrap(), &url.parse().unwrap())
    }

    #[test]
    fn plain_http_is_allowed_only_from_loopback_to_loopback() {
        assert!(allows("http://localhost:5000", "http://[::1]:5001"));
        assert!(allows("https://registry.invalid", "https://storage.invalid"));
        assert!(!allows("https://registry.invalid", "http://registry.invalid"));
        assert!(!allows("https://registry.invalid", "http://127.0.0.1"));
        assert!(!allows("http://localhost:5000", "http://localhost.invalid"));
        assert!(!allows("http://localhost:5000", "ftp://localhost"));
    }

    #[test]
    fn the_client_of_a_remote_registry_has_https_and_the_proxy() {
        let mut settings = Settings { proxy: Proxy::new("http://proxy.invalid").ok(), ..Settings::default() };
        let client = Client::new(&settings, "registry.invalid").unwrap();
        assert_eq!(client.base.scheme(), "https");
        assert!(client.agent_for(&client.base).unwrap().config().proxy().is_some());

        settings.variables.insert("no_proxy".into(), "invalid".into());
        let client = Client::new(&settings, "registry.invalid").unwrap();
        assert!(client.agent_for(&client.base).unwrap().config().proxy().is_none());
    }
}
