//! The node's TLS server identity. Renewed certificates are reloaded without a restart.

use std::{
    cell::{RefCell, RefMut},
    io,
    path::{Path, PathBuf},
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use tokio_rustls::{
    TlsAcceptor,
    rustls::{
        self, RootCertStore, ServerConfig,
        pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
        server::WebPkiClientVerifier,
    },
};
use x509_parser::prelude::{FromDer, X509Certificate};

/// The minimum interval between checks for changed certificate files. A new client connection triggers the check.
const RELOAD_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The certificates and key that the node uses for TLS clients, reloaded when their files change. If the new files are
/// invalid, the previous identity stays in use, because the files are rarely replaced all at once.
#[derive(Clone)]
pub struct Identity {
    files: Rc<Files>,
    current: Rc<RefCell<LoadedIdentity>>,
}

struct Files {
    certificates: PathBuf,
    key: PathBuf,
    client_authority: Option<PathBuf>,
}

struct LoadedIdentity {
    acceptor: TlsAcceptor,
    /// The earliest expiry time in the certificate chain, since the Unix epoch.
    expires_at: Option<Duration>,
    stamps: Vec<Option<FileStamp>>,
    checked_at: Instant,
    /// The error of the last failed reload, kept so that it is logged only once.
    reload_error: Option<String>,
}

/// A file's modification time and size.
type FileStamp = (SystemTime, u64);

/// An error in the TLS certificate or key files.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error("{file}: {source}")]
    Pem { file: String, source: rustls::pki_types::pem::Error },
    #[error("{0} holds no certificate")]
    Empty(String),
    #[error("certificate and key do not match, or the certificate is not X.509 version 3: {0}")]
    Rejected(#[from] rustls::Error),
    #[error("{file} is not a valid client CA file: {reason}")]
    Authority { file: String, reason: String },
}

impl Identity {
    /// Loads a certificate chain and key from PEM files. With `client_authority`, clients must present a certificate
    /// signed by that CA.
    ///
    /// # Errors
    /// Fails if a file is unreadable or invalid, or if the key does not match.
    pub fn read(certificates: &Path, key: &Path, client_authority: Option<&Path>) -> Result<Self, IdentityError> {
        let files = Files {
            certificates: certificates.to_owned(),
            key: key.to_owned(),
            client_authority: client_authority.map(Path::to_owned),
        };
        let stamps = files.stamps();
        let (acceptor, expires_at) = files.acceptor()?;
        let current = LoadedIdentity { acceptor, expires_at, stamps, checked_at: Instant::now(), reload_error: None };
        Ok(Self { files: Rc::new(files), current: Rc::new(RefCell::new(current)) })
    }

    pub(super) fn acceptor(&self) -> TlsAcceptor {
        self.refresh().acceptor.clone()
    }

    /// Returns the earliest expiry time in the certificate chain, since the Unix epoch.
    pub(super) fn expires_at(&self) -> Option<Duration> {
        self.refresh().expires_at
    }

    fn refresh(&self) -> RefMut<'_, LoadedIdentity> {
        let mut current = self.current.borrow_mut();
        if current.checked_at.elapsed() >= RELOAD_CHECK_INTERVAL {
            current.checked_at = Instant::now();
            self.reload_if_changed(&mut current);
        }
        current
    }

    fn reload_if_changed(&self, current: &mut LoadedIdentity) {
        let stamps = self.files.stamps();
        if stamps == current.stamps {
            return;
        }
        let file = self.files.certificates.display();
        match self.files.acceptor() {
            Ok((acceptor, expires_at)) => {
                tracing::info!("reloaded the TLS certificate from {file}");
                *current =
                    LoadedIdentity { acceptor, expires_at, stamps, checked_at: current.checked_at, reload_error: None };
            }
            Err(error) => {
                let reason = error.to_string();
                if current.reload_error.as_ref() != Some(&reason) {
                    tracing::warn!(
                        "cannot reload the TLS certificate, still using the one from before the change: {reason}"
                    );
                    current.reload_error = Some(reason);
                }
            }
        }
    }
}

impl Files {
    fn stamps(&self) -> Vec<Option<FileStamp>> {
        let stamp = |file: &PathBuf| -> io::Result<FileStamp> {
            let about = std::fs::metadata(file)?;
            Ok((about.modified()?, about.len()))
        };
        [&self.certificates, &self.key].into_iter().chain(&self.client_authority).map(|file| stamp(file).ok()).collect()
    }

    /// Builds a TLS acceptor from the files, and returns it with the earliest certificate expiry time.
    fn acceptor(&self) -> Result<(TlsAcceptor, Option<Duration>), IdentityError> {
        let chain = read_certificates(&self.certificates)?;
        let expires_at = chain.iter().filter_map(|certificate| {
            let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
            Some(Duration::from_secs(certificate.validity().not_after.timestamp().try_into().unwrap_or(0)))
        });
        let expires_at = expires_at.min();
        let pem = |source| IdentityError::Pem { file: self.key.display().to_string(), source };
        let key = PrivateKeyDer::from_pem_file(&self.key).map_err(pem)?;
        #[expect(deprecated, reason = "the provider with post-quantum algorithms cannot be built with a linker alone")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let builder =
            ServerConfig::builder_with_provider(Arc::clone(&provider)).with_safe_default_protocol_versions()?;
        let builder = match &self.client_authority {
            None => builder.with_no_client_auth(),
            Some(file) => {
                let invalid_ca = |reason: String| IdentityError::Authority { file: file.display().to_string(), reason };
                let mut roots = RootCertStore::empty();
                for certificate in read_certificates(file)? {
                    roots.add(certificate)?;
                }
                let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build();
                builder.with_client_cert_verifier(verifier.map_err(|error| invalid_ca(error.to_string()))?)
            }
        };
        Ok((TlsAcceptor::from(Arc::new(builder.with_single_cert(chain, key)?)), expires_at))
    }
}

fn read_certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, IdentityError> {
    let name = || file.display().to_string();
    let read = CertificateDer::pem_file_iter(file).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let certificates = read.map_err(|source| IdentityError::Pem { file: name(), source })?;
    if certificates.is_empty() { Err(IdentityError::Empty(name())) } else { Ok(certificates) }
}
