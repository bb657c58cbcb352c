//! TLS termination in the proxy, with a certificate for localhost signed by a CA that is generated for each run.

use std::{
    fs,
    path::{Path, PathBuf},
};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, KeyUsagePurpose};
use tokio::net::TcpStream;
use warren::platform::real::{Identity, RealStream};

use crate::LiveError;

/// The first byte of a TLS handshake. A plain AMQP connection never starts with this byte.
const HANDSHAKE: u8 = 22;

#[derive(Clone)]
pub struct Tls {
    identity: Identity,
    /// The path of the CA certificate that the application must trust.
    pub authority: PathBuf,
    /// Whether the application gets the variables with which runtimes trust the CA by default.
    pub is_trusted: bool,
}

impl Tls {
    /// Generates the certificates and stores them under `folder` for the duration of the run.
    pub fn new(folder: &Path, is_trusted: bool) -> Result<Self, LiveError> {
        let folder = folder.join("tls");
        let file = |name: &str| std::path::absolute(folder.join(name)).unwrap_or_default();
        let [authority, certificate, key] = ["ca.pem", "tls.pem", "tls.key"].map(file);
        let generated = generate_certificates().map_err(std::io::Error::other);
        let written = generated.and_then(|[ca_pem, certificate_pem, key_pem]| {
            fs::create_dir_all(&folder)?;
            fs::write(&authority, ca_pem)?;
            fs::write(&certificate, certificate_pem)?;
            fs::write(&key, key_pem)
        });
        let identity = written
            .and_then(|()| Identity::read(&certificate, &key, None).map_err(std::io::Error::other))
            .map_err(LiveError::io(format!("make certificates in {}", folder.display())))?;
        Ok(Self { identity, authority, is_trusted })
    }

    /// Wraps a client's stream, with TLS if its first byte starts a TLS handshake.
    pub async fn accept(&self, stream: TcpStream) -> RealStream {
        let mut first = [0];
        match stream.peek(&mut first).await {
            Ok(1) if first[0] == HANDSHAKE => RealStream::secure(stream, &self.identity),
            _ => RealStream::plain(stream),
        }
    }
}

/// Generates a CA certificate, a server certificate for localhost, and the server's private key, in PEM format.
fn generate_certificates() -> Result<[String; 3], rcgen::Error> {
    let mut authority = CertificateParams::default();
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    // Python 3.13 rejects a CA without a key usage.
    authority.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    authority.distinguished_name.push(DnType::CommonName, "Ferret, for one run");
    let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate()?)?;
    let mut server = CertificateParams::new(["127.0.0.1".to_owned(), "localhost".to_owned()])?;
    server.distinguished_name.push(DnType::CommonName, "localhost");
    server.use_authority_key_identifier_extension = true;
    let key = KeyPair::generate()?;
    let certificate = server.signed_by(&key, &authority)?;
    Ok([authority.pem(), certificate.pem(), key.serialize_pem()])
}
