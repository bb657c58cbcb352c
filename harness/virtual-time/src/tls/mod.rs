//! Accepts TLS on the ports of the proxy. The proxy sees the plain bytes, and the nodes get no TLS.
//!
//! The server's bytes are a function of the client's, so a run replays and can share its recordings: see `crypto`.
//! The server neither resumes sessions nor asks for a client's certificate.

mod certificates;
mod crypto;
mod stream;

use std::{
    cell::{OnceCell, RefCell},
    collections::{BTreeMap, BTreeSet},
    io,
    path::PathBuf,
    rc::Rc,
    sync::Arc,
};

use ferret_app::{Stream, Variables, add_tls_variables, uses_tls};
use ferret_scenario::Scenario;
use ferret_supervisor::Session;
use tokio_rustls::{
    TlsAcceptor,
    rustls::{
        self, ServerConfig,
        server::NoServerSessionStorage,
        sign::{CertifiedKey, SingleCertAndKey},
    },
};

use self::{crypto::Key, stream::MaybeTls};

const AUTHORITY_FILE: &str = "ferret-ca.pem";

/// The TLS server of one run.
pub struct Tls {
    /// The host names and addresses in the server's certificate.
    names: Vec<String>,
    /// The path of the CA's certificate for the programs. `None` unless the scenario uses TLS.
    authority: Option<PathBuf>,
    /// Created for the first handshake.
    acceptor: OnceCell<TlsAcceptor>,
    /// The first failed handshake of each process. One with an explicit reason replaces one without.
    failures: RefCell<BTreeMap<String, Failure>>,
    /// The processes that have sent data through TLS.
    successes: RefCell<BTreeSet<String>>,
}

/// How a TLS connection ended before its first data.
enum Failure {
    /// The client sent an alert, or something that the server does not accept.
    Protocol(rustls::Error),
    /// Node.js and .NET reject a certificate in this way. A process that is killed looks the same.
    Closed,
}

impl Tls {
    /// If the scenario uses TLS, this also gives the programs a file with the CA's certificate.
    pub fn new(scenario: &Scenario, supervisor: &mut Session) -> io::Result<Rc<Self>> {
        let nodes = scenario.cluster.node_ids().chain(scenario.cluster.spare_ids()).map(|node| node.to_string());
        let usual = ["localhost", "127.0.0.1", "::1", "rabbitmq"].map(str::to_owned);
        let add_authority = || supervisor.add_file(AUTHORITY_FILE, certificates::authority_pem().as_bytes());
        Ok(Rc::new(Self {
            names: usual.into_iter().chain(nodes).chain(scenario.application.hosts.keys().cloned()).collect(),
            authority: uses_tls(&scenario.application).then(add_authority).transpose()?,
            acceptor: OnceCell::new(),
            failures: RefCell::default(),
            successes: RefCell::default(),
        }))
    }

    /// Adds the variables for TLS to those of a process, if the scenario uses TLS.
    pub fn add_variables(&self, variables: &mut Variables) {
        if let Some(authority) = &self.authority {
            add_tls_variables(variables, authority, true);
        }
    }

    /// Returns the plain bytes of a connection of `process`, whether it uses TLS or not.
    pub fn accept<S: Stream>(self: &Rc<Self>, connection: S, process: &str) -> MaybeTls<S> {
        MaybeTls::new(connection, Rc::clone(self), process)
    }

    /// Returns a sentence for each process that has failed a handshake.
    pub fn notes(&self) -> Vec<String> {
        let remedy = match self.authority {
            None => "To make it trust Ferret's certificate, set `tls = true` under `[application]`".to_owned(),
            Some(_) => format!(
                "It must trust the certificate in the file `AMQPS_CA`, and connect to one of {}. If it has a setting \
                 for a CA file, set that to `${{AMQPS_CA}}`. For Java, import the file with `keytool`",
                self.names.join(", ")
            ),
        };
        let note = |(process, failure): (&String, &Failure)| match failure {
            Failure::Protocol(error) => Some(format!("{process} failed a TLS handshake ({error}). {remedy}")),
            Failure::Closed if self.successes.borrow().contains(process) => None,
            Failure::Closed => Some(format!("{process} closed each TLS connection before it sent any data. {remedy}")),
        };
        self.failures.borrow().iter().filter_map(note).collect()
    }

    fn acceptor(&self) -> &TlsAcceptor {
        self.acceptor.get_or_init(|| {
            let key = CertifiedKey::new(vec![certificates::server(&self.names)], Arc::new(Key::of_server()));
            let mut config = ServerConfig::builder_with_provider(Arc::new(crypto::provider()))
                .with_safe_default_protocol_versions()
                .expect("the provider has cipher suites for both versions")
                .with_no_client_auth()
                .with_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
            // All sessions would have the same id.
            config.session_storage = Arc::new(NoServerSessionStorage {});
            config.send_tls13_tickets = 0;
            TlsAcceptor::from(Arc::new(config))
        })
    }

    fn note_success(&self, process: &str) {
        self.successes.borrow_mut().insert(process.to_owned());
    }

    fn note_failure(&self, process: &str, error: Option<&io::Error>) {
        let failures = &mut *self.failures.borrow_mut();
        let known = failures.entry(process.to_owned()).or_insert(Failure::Closed);
        let reason = error.and_then(|error| error.get_ref()?.downcast_ref::<rustls::Error>());
        if let (Failure::Closed, Some(reason)) = (&known, reason) {
            *known = Failure::Protocol(reason.clone());
        }
    }
}
