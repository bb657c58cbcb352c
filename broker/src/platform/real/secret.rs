//! Authenticates and encrypts cluster connections with a secret that nodes and operators share. An Ed25519 key is
//! derived from the secret. Both ends prove possession of the key through TLS with raw public keys (RFC 7250).

use std::{io, path::Path, sync::Arc};

use ring::digest;
use tokio_rustls::{
    TlsAcceptor, TlsConnector,
    rustls::{
        self, CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, ServerConfig, SignatureScheme,
        client::{
            AlwaysResolvesClientRawPublicKeys, Resumption,
            danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        },
        crypto::{WebPkiSupportedAlgorithms, ring::sign::any_eddsa_type, verify_tls13_signature_with_raw_key},
        pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, SubjectPublicKeyInfoDer, UnixTime},
        server::{
            AlwaysResolvesServerRawPublicKeys,
            danger::{ClientCertVerified, ClientCertVerifier},
        },
        sign::CertifiedKey,
        version::TLS13,
    },
};

/// The minimum length of a secret. A shorter secret could be guessed.
const LENGTH_MIN: usize = 32;

/// The PKCS #8 prefix of an Ed25519 private key.
const KEY_HEADER: [u8; 16] =
    [0x30, 0x2e, 0x02, 0x01, 0x00, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20];

/// The TLS client and server configuration derived from the cluster's shared secret.
#[derive(Clone)]
pub struct Secret {
    pub(super) acceptor: TlsAcceptor,
    pub(super) connector: TlsConnector,
}

#[derive(Debug, thiserror::Error)]
pub enum SecretError {
    #[error("cannot read {file}: {source}")]
    Read { file: String, source: io::Error },
    #[error(
        "the secret in {0} is shorter than {LENGTH_MIN} characters: `openssl rand -hex 32` generates a suitable one"
    )]
    Short(String),
    #[error("cannot derive a key from the secret: {0}")]
    Key(#[from] rustls::Error),
}

impl Secret {
    /// Reads the secret from `file`, ignoring leading and trailing whitespace.
    ///
    /// # Errors
    /// Fails if the file is unreadable or the secret is too short.
    pub fn read(file: &Path) -> Result<Self, SecretError> {
        let name = || file.display().to_string();
        let text = std::fs::read(file).map_err(|source| SecretError::Read { file: name(), source })?;
        let text = text.trim_ascii();
        if text.len() < LENGTH_MIN { Err(SecretError::Short(name())) } else { Ok(Self::new(text)?) }
    }

    fn new(secret: &[u8]) -> Result<Self, rustls::Error> {
        let mut seed = digest::Context::new(&digest::SHA256);
        seed.update(b"the key between nodes of a Warren cluster\0");
        seed.update(secret);
        let key = [&KEY_HEADER, seed.finish().as_ref()].concat();
        let key = any_eddsa_type(&PrivatePkcs8KeyDer::from(key))?;
        let public = key.public_key().ok_or(rustls::Error::General("the key has no public half".to_owned()))?;
        let public = CertificateDer::from(public.as_ref().to_vec());
        let own = Arc::new(CertifiedKey::new(vec![public.clone()], key));
        #[expect(deprecated, reason = "the provider with post-quantum algorithms cannot be built with a linker alone")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let verifier = Arc::new(SharedKeyVerifier { public, algorithms: provider.signature_verification_algorithms });
        let server = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[&TLS13])?
            .with_client_cert_verifier(Arc::clone(&verifier) as Arc<dyn ClientCertVerifier>)
            .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(Arc::clone(&own))));
        let mut client = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(verifier)
            .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(own)));
        client.resumption = Resumption::disabled();
        Ok(Self { acceptor: Arc::new(server).into(), connector: Arc::new(client).into() })
    }

    /// Returns a placeholder TLS server name. Peers are verified by their key, so the name is not checked.
    pub(super) fn server_name() -> ServerName<'static> {
        ServerName::try_from("warren").expect("it is a host's name")
    }
}

/// A TLS verifier that accepts a peer only if it presents the public key derived from the shared secret.
#[derive(Debug)]
struct SharedKeyVerifier {
    public: CertificateDer<'static>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl SharedKeyVerifier {
    fn check(&self, presented: &CertificateDer<'_>) -> Result<(), rustls::Error> {
        if *presented == self.public { Ok(()) } else { Err(CertificateError::ApplicationVerificationFailure.into()) }
    }
}

/// Generates the signature methods that `ServerCertVerifier` and `ClientCertVerifier` have in common.
macro_rules! same_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            Err(rustls::Error::General("cluster connections require TLS 1.3".to_owned()))
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            key: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            let key = SubjectPublicKeyInfoDer::from(key.as_ref());
            verify_tls13_signature_with_raw_key(message, &key, signature, &self.algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            vec![SignatureScheme::ED25519]
        }

        fn requires_raw_public_keys(&self) -> bool {
            true
        }
    };
}

impl ServerCertVerifier for SharedKeyVerifier {
    fn verify_server_cert(
        &self,
        presented: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        self.check(presented).map(|()| ServerCertVerified::assertion())
    }

    same_signatures!();
}

impl ClientCertVerifier for SharedKeyVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        presented: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        self.check(presented).map(|()| ClientCertVerified::assertion())
    }

    same_signatures!();
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::{TcpListener, TcpStream},
    };

    use super::{super::RealStream, *};

    /// Connects a client to a server, writes "hello" from both sides, and returns the server's and the client's read
    /// results.
    async fn exchange_hello(server: &Secret, client: Option<&Secret>) -> [io::Result<[u8; 5]>; 2] {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("it is bound");
        let (dialled, accepted) = tokio::join!(TcpStream::connect(address), listener.accept());
        let dialled = dialled.expect("somebody listens");
        let ours = RealStream::accept_peer(accepted.expect("somebody connects").0, server);
        let theirs = match client {
            Some(client) => RealStream::connect_peer(dialled, client),
            None => RealStream::plain(dialled),
        };
        let talk = async |mut stream: RealStream| {
            stream.write_all(b"hello").await?;
            stream.flush().await?;
            let mut received = [0; 5];
            stream.read_exact(&mut received).await?;
            Ok(received)
        };
        let (ours, theirs) = tokio::join!(talk(ours), talk(theirs));
        [ours, theirs]
    }

    #[test]
    fn a_peer_without_the_secret_is_rejected() {
        let secret = |text: &str| Secret::new(text.as_bytes()).expect("every text makes a key");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(async {
            let ours = secret("the one of this cluster");
            let received = exchange_hello(&ours, Some(&secret("the one of this cluster"))).await;
            assert!(
                received.iter().all(|received| matches!(received, Ok(received) if received == b"hello")),
                "{received:?}"
            );
            for wrong_secret in [Some(secret("that of another one")), None] {
                let [received, _] = exchange_hello(&ours, wrong_secret.as_ref()).await;
                assert_eq!(received.err().map(|error| error.kind()), Some(io::ErrorKind::PermissionDenied));
            }
        });
    }
}
