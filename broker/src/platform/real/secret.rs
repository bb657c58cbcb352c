//! Authenticates and encrypts cluster connections with a secret that nodes and operators share. An Ed25519 key is
//! derived from the secret. Both ends prove possession of the key through TLS with raw public keys (RFC 7250).
//!
//! Earlier releases ran without a secret by default. While such a cluster is upgraded, a node can also use plain
//! connections: see [`Secret::allow_no_secret`].

use std::{io, path::PathBuf, sync::Arc};

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use rand::{TryRng, rngs::SysRng};
use ring::digest;
use tokio::net::TcpStream;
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

use super::{dial, stream::Transport};

/// The minimum length of a secret. A shorter secret could be guessed.
const LENGTH_MIN: usize = 32;

/// The random bytes of a generated secret: as many as the key has.
const GENERATED_BYTES: usize = 32;

/// The PKCS #8 prefix of an Ed25519 private key.
const KEY_HEADER: [u8; 16] =
    [0x30, 0x2e, 0x02, 0x01, 0x00, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20];

/// The TLS client and server configuration derived from the cluster's shared secret.
#[derive(Clone)]
pub struct Secret {
    acceptor: TlsAcceptor,
    connector: TlsConnector,
    /// Where the secret is kept, for error messages.
    pub(super) source: Arc<str>,
    allows_no_secret: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum SecretError {
    #[error("cannot read the cluster secret {}: {source}", file.display())]
    Read { file: PathBuf, source: io::Error },
    #[error(
        "cannot create the cluster secret {}: {source}. Set HOME to a writable folder, or name a file with --secret \
         FILE. `(umask 077; openssl rand -hex 32 > FILE)` generates one",
        file.display()
    )]
    Create { file: PathBuf, source: io::Error },
    #[error("this user has no home folder for the cluster secret: set HOME, or name a file with --secret FILE")]
    NoHome,
    #[error("cannot generate a cluster secret: {0}")]
    Random(io::Error),
    #[error(
        "the secret in {0} is shorter than {LENGTH_MIN} characters: `openssl rand -hex 32` generates a suitable one"
    )]
    Short(String),
    #[error("cannot derive a key from the secret: {0}")]
    Key(#[from] rustls::Error),
}

impl Secret {
    /// Returns the text of a new random secret.
    ///
    /// # Errors
    /// Fails if the system has no random numbers.
    pub fn generate_text() -> Result<String, SecretError> {
        let mut bytes = [0; GENERATED_BYTES];
        SysRng.try_fill_bytes(&mut bytes).map_err(|error| SecretError::Random(io::Error::other(error)))?;
        Ok(BASE64_URL_SAFE_NO_PAD.encode(bytes))
    }

    /// Derives the key from `secret`. Error messages name `source` as the place where it is kept.
    ///
    /// # Errors
    /// Fails if the secret is too short.
    pub fn new(secret: &[u8], source: &str) -> Result<Self, SecretError> {
        if secret.len() < LENGTH_MIN {
            return Err(SecretError::Short(source.to_owned()));
        }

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
        let acceptor = Arc::new(server).into();
        let connector = Arc::new(client).into();
        Ok(Self { acceptor, connector, source: source.into(), allows_no_secret: false })
    }

    /// Sets whether peers that have no secret are accepted and dialled too. A peer with another secret is still
    /// refused, so that a missing copy shows before the port is closed.
    #[must_use]
    pub fn allow_no_secret(self, allows_no_secret: bool) -> Self {
        Self { allows_no_secret, ..self }
    }

    /// Runs the handshake of an accepted connection.
    pub(super) async fn accept(self, stream: TcpStream) -> io::Result<Transport> {
        let mut start = [0; 3];
        let count = stream.peek(&mut start).await?;
        if may_be_tls(&start[..count]) {
            let stream = self.acceptor.accept(stream).await.map_err(|error| self.explain(error))?;
            return Ok(Transport::Secure(Box::new(stream.into())));
        }
        if self.allows_no_secret { Ok(Transport::Plain(stream)) } else { Err(self.refusal()) }
    }

    /// Runs the handshake of an outgoing connection.
    pub(super) async fn connect(self, stream: TcpStream) -> io::Result<Transport> {
        let address = stream.peer_addr();
        // Peers are verified by their key, so the name is not checked.
        let name = ServerName::try_from("warren").expect("it is a host's name");
        match self.connector.connect(name, stream).await {
            Ok(stream) => Ok(Transport::Secure(Box::new(stream.into()))),
            // A node without a secret takes the start of TLS for an oversized frame, and closes the connection.
            Err(error) if self.allows_no_secret && is_closed_by_peer(&error) => {
                let address = address.map_err(|_| error)?;
                Ok(Transport::Plain(dial(&address.to_string()).await?))
            }
            Err(error) => Err(self.explain(error)),
        }
    }

    /// Converts a TLS protocol error of the handshake into a [refusal](Self::refusal).
    fn explain(&self, error: io::Error) -> io::Error {
        if error.kind() == io::ErrorKind::InvalidData { self.refusal() } else { error }
    }

    fn refusal(&self) -> io::Error {
        let text = format!(
            "it does not know this cluster's secret. All nodes and `warren ctl` need the same one, and other hosts need \
             a copy. This node's is {}. For older nodes without a secret, see \"Close the cluster port\" in \
             docs/warren/operate.md",
            self.source
        );
        io::Error::new(io::ErrorKind::PermissionDenied, text)
    }
}

/// Returns whether a connection that begins with these bytes can be TLS: a handshake record (22) of version 3.x. A
/// plain connection begins with the little-endian length of a frame of at most 64 KiB, so its third byte is then 0.
fn may_be_tls(start: &[u8]) -> bool {
    matches!(start, [] | [22] | [22, 3] | [22, 3, 1..=255])
}

pub(super) fn is_closed_by_peer(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
    matches!(error.kind(), BrokenPipe | ConnectionReset | UnexpectedEof)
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
        net::TcpListener,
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
    fn a_plain_frame_whose_length_begins_like_tls_is_not_taken_for_it() {
        assert!(!may_be_tls(&22_u32.to_le_bytes()[..3]));
        assert!(!may_be_tls(&0x0316_u32.to_le_bytes()[..3]));
        assert!(may_be_tls(&[22, 3, 1]));
    }

    #[test]
    fn a_peer_without_the_secret_is_rejected() {
        let secret = |text: &str| Secret::new(text.repeat(2).as_bytes(), "the test").expect("it is long enough");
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
