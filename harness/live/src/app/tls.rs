//! Whom applications meet that connect by TLS: this machine, as an authority of this run's own says.

use std::{
    fs,
    path::{Path, PathBuf},
};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use tokio::net::TcpStream;
use warren::platform::real::{Identity, RealStream};

use crate::LiveError;

/// What a TLS client begins with. No AMQP client begins with that.
const HANDSHAKE: u8 = 22;

#[derive(Clone)]
pub struct Tls {
    identity: Identity,
    /// The certificate that an application has to trust.
    pub authority: PathBuf,
}

impl Tls {
    /// Makes new certificates, and leaves them below `folder` for as long as the run takes.
    pub fn new(folder: &Path) -> Result<Self, LiveError> {
        let folder = folder.join("tls");
        let file = |name: &str| std::path::absolute(folder.join(name)).unwrap_or_default();
        let [authority, certificate, key] = ["ca.pem", "tls.pem", "tls.key"].map(file);
        let made = certificates().map_err(std::io::Error::other);
        let written = made.and_then(|[ours, its, secret]| {
            fs::create_dir_all(&folder)?;
            fs::write(&authority, ours)?;
            fs::write(&certificate, its)?;
            fs::write(&key, secret)
        });
        let identity = written
            .and_then(|()| Identity::read(&certificate, &key, None).map_err(std::io::Error::other))
            .map_err(LiveError::io(format!("make certificates in {}", folder.display())))?;
        Ok(Self { identity, authority })
    }

    /// The client's stream, whether it speaks TLS or not.
    pub async fn greet(&self, stream: TcpStream) -> RealStream {
        let mut first = [0];
        match stream.peek(&mut first).await {
            Ok(1) if first[0] == HANDSHAKE => RealStream::secure(stream, &self.identity),
            _ => RealStream::plain(stream),
        }
    }
}

/// An authority, and what it says of this machine, with the key to that.
fn certificates() -> Result<[String; 3], rcgen::Error> {
    let mut authority = CertificateParams::default();
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    authority.distinguished_name.push(DnType::CommonName, "Ferret, for one run");
    let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate()?)?;
    let mut own = CertificateParams::new(["127.0.0.1".to_owned(), "localhost".to_owned()])?;
    own.distinguished_name.push(DnType::CommonName, "localhost");
    own.use_authority_key_identifier_extension = true;
    let key = KeyPair::generate()?;
    let certificate = own.signed_by(&key, &authority)?;
    Ok([authority.pem(), certificate.pem(), key.serialize_pem()])
}
