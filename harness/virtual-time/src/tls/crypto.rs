//! Keys, signatures and key exchanges in which every random byte is a constant. They protect nothing.
//!
//! `ring` draws from the kernel with a raw system call, which the simulation does not intercept. So each of its uses of
//! randomness in `rustls` and `rcgen` is replaced here. Signatures are ECDSA on P-256, which every client supports.
#![expect(deprecated, reason = "`ring` 0.17 has no other way to supply random bytes")]

use std::sync::Arc;

use ring::{
    agreement::{self, EphemeralPrivateKey, UnparsedPublicKey},
    signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair, KeyPair},
    test::rand::FixedByteRandom,
};
use tokio_rustls::rustls::{
    self, Error, NamedGroup, PeerMisbehaved, SignatureAlgorithm, SignatureScheme,
    crypto::{ActiveKeyExchange, CryptoProvider, GetRandomFailed, SecureRandom, SharedSecret, SupportedKxGroup},
    sign::{Signer, SigningKey},
};

const AUTHORITY_BYTE: u8 = 1;
const SERVER_BYTE: u8 = 2;
const RANDOM: FixedByteRandom = FixedByteRandom { byte: 3 };

static X25519: Group = Group { name: NamedGroup::X25519, algorithm: &agreement::X25519 };
static P256: Group = Group { name: NamedGroup::secp256r1, algorithm: &agreement::ECDH_P256 };
static P384: Group = Group { name: NamedGroup::secp384r1, algorithm: &agreement::ECDH_P384 };

pub fn provider() -> CryptoProvider {
    CryptoProvider {
        kx_groups: vec![&X25519, &P256, &P384],
        secure_random: &ConstantBytes,
        ..rustls::crypto::ring::default_provider()
    }
}

/// The key of a certificate.
#[derive(Clone, Debug)]
pub struct Key(Arc<EcdsaKeyPair>);

impl Key {
    pub fn of_authority() -> Self {
        Self::filled_with(AUTHORITY_BYTE)
    }

    pub fn of_server() -> Self {
        Self::filled_with(SERVER_BYTE)
    }

    fn filled_with(byte: u8) -> Self {
        let algorithm = &ECDSA_P256_SHA256_ASN1_SIGNING;
        let document = EcdsaKeyPair::generate_pkcs8(algorithm, &FixedByteRandom { byte }).expect("the key is in range");
        Self(Arc::new(EcdsaKeyPair::from_pkcs8(algorithm, document.as_ref(), &RANDOM).expect("the key is valid")))
    }

    fn signature(&self, message: &[u8]) -> Vec<u8> {
        // `ring` hashes the random bytes with the message, so it finds a valid nonce as it does with real ones.
        self.0.sign(&RANDOM, message).expect("a nonce is almost always in range").as_ref().to_vec()
    }
}

impl rcgen::PublicKeyData for Key {
    fn der_bytes(&self) -> &[u8] {
        self.0.public_key().as_ref()
    }

    fn algorithm(&self) -> &'static rcgen::SignatureAlgorithm {
        &rcgen::PKCS_ECDSA_P256_SHA256
    }
}

impl rcgen::SigningKey for Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        Ok(self.signature(message))
    }
}

impl SigningKey for Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered.contains(&self.scheme()).then(|| Box::new(self.clone()) as _)
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        Ok(self.signature(message))
    }

    fn scheme(&self) -> SignatureScheme {
        SignatureScheme::ECDSA_NISTP256_SHA256
    }
}

#[derive(Debug)]
struct ConstantBytes;

impl SecureRandom for ConstantBytes {
    fn fill(&self, buffer: &mut [u8]) -> Result<(), GetRandomFailed> {
        buffer.fill(RANDOM.byte);
        Ok(())
    }
}

/// A group for the key exchange.
#[derive(Debug)]
struct Group {
    name: NamedGroup,
    algorithm: &'static agreement::Algorithm,
}

impl SupportedKxGroup for Group {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        let private = EphemeralPrivateKey::generate(self.algorithm, &RANDOM).expect("the key is in range");
        let public = private.compute_public_key().expect("the key is valid");
        Ok(Box::new(Exchange { name: self.name, private, public }))
    }

    fn name(&self) -> NamedGroup {
        self.name
    }
}

struct Exchange {
    name: NamedGroup,
    private: EphemeralPrivateKey,
    public: agreement::PublicKey,
}

impl ActiveKeyExchange for Exchange {
    fn complete(self: Box<Self>, peer_key: &[u8]) -> Result<SharedSecret, Error> {
        let peer_key = UnparsedPublicKey::new(self.private.algorithm(), peer_key);
        agreement::agree_ephemeral(self.private, &peer_key, |secret| SharedSecret::from(secret))
            .map_err(|_| PeerMisbehaved::InvalidKeyShare.into())
    }

    fn pub_key(&self) -> &[u8] {
        self.public.as_ref()
    }

    fn group(&self) -> NamedGroup {
        self.name
    }
}
