//! The certificates of the CA and of the server. They are the same in every run.
//!
//! They have the extensions that strict clients require, such as Python 3.13: key identifiers and key usages.

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyUsagePurpose, date_time_ymd,
};
use tokio_rustls::rustls::pki_types::CertificateDer;

use super::crypto::Key;

/// Virtual time starts on the first day of 2026.
const FIRST_YEAR: i32 = 2025;
const END_YEAR: i32 = 2036;

pub fn authority_pem() -> String {
    authority().self_signed(&Key::of_authority()).expect("the parameters are constant").pem()
}

/// Returns the server's certificate for these host names and addresses.
pub fn server(names: &[String]) -> CertificateDer<'static> {
    // A certificate cannot have other names.
    let names: Vec<String> = names.iter().filter(|name| name.is_ascii()).cloned().collect();
    let mut server = named("localhost", CertificateParams::new(names).expect("the names are ASCII"));
    server.is_ca = IsCa::ExplicitNoCa;
    server.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    server.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    server.use_authority_key_identifier_extension = true;
    let issuer = Issuer::new(authority(), Key::of_authority());
    server.signed_by(&Key::of_server(), &issuer).expect("the parameters are valid").into()
}

fn authority() -> CertificateParams {
    let mut authority = named("Ferret, only for tests", CertificateParams::default());
    authority.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    authority.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    authority
}

/// Sets the subject and the period of validity.
fn named(common_name: &str, mut parameters: CertificateParams) -> CertificateParams {
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::CommonName, common_name);
    parameters.not_before = date_time_ymd(FIRST_YEAR, 1, 1);
    parameters.not_after = date_time_ymd(END_YEAR, 1, 1);
    parameters
}
