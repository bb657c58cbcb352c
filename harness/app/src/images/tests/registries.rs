//! Downloads and logins, against mock registries on loopback.

use std::sync::{Arc, mpsc};

use serde_json::{Value, json};
use tokio_rustls::rustls::{ServerConfig, pki_types::PrivateKeyDer};

use super::{fixture::*, mock_server::*};
use crate::images::{Problem, digest::Digest};

/// `me:hunter2` in Base64.
const LOGIN: &str = "bWU6aHVudGVyMg==";

fn online() -> Machine {
    let mut machine = Machine::new();
    machine.set("FERRET_IMAGE_PULL", "missing");
    machine
}

fn logged_in(host: &str, login: &Value) -> Machine {
    let machine = online();
    machine.write(".docker/config.json", json!({ "auths": { host: login } }).to_string());
    machine
}

fn find(request: &Request, version: &str) -> Option<Vec<u8>> {
    let name = request.path.rsplit('/').next()?.replace("sha256:", "blobs/sha256/").replace("latest", "index.json");
    Layout::version(version).files.remove(&name)
}

fn open_registry(request: &Request) -> Vec<u8> {
    find(request, "1").map_or(response(404, &[], ""), |body| response(200, &[], body))
}

fn has_password(request: &Request) -> bool {
    request.header("authorization") == format!("Basic {LOGIN}")
}

/// Its refusals quote the credentials.
fn basic_registry(request: &Request) -> Vec<u8> {
    if has_password(request) {
        return open_registry(request);
    }
    response(401, &["www-authenticate: Basic realm=\"a\""], request.header("authorization"))
}

/// Each token is valid for one request.
fn token_registry(is_granted: fn(&Request) -> bool) -> String {
    let mut token = 0;
    serve(move |request| {
        if request.path.starts_with("/token") && is_granted(request) {
            assert!(
                format!("{}{}", request.path, request.body).contains("scope=repository%3Aapi%3Apull&service=a%2Cb")
            );
            return response(200, &[], json!({ "access_token": token.to_string() }).to_string());
        }
        if request.header("authorization") == format!("Bearer {token}") {
            token += 1;
            return open_registry(request);
        }
        let challenge =
            format!(r#"www-authenticate: Bearer realm="http://{}/token",service="a,b""#, request.header("host"));
        response(401, &[&challenge], request.header("authorization"))
    })
}

#[test]
fn a_tag_is_downloaded_once_until_it_is_added_again() {
    let mut version = 0;
    let host = serve(move |request| {
        version += u32::from(request.path.ends_with("latest"));
        response(200, &[], find(request, &version.to_string()).unwrap_or_default())
    });
    let name = format!("{host}/api");
    assert_problem!(Machine::new().load(&name), Problem::PullForbidden);

    let machine = online();
    assert_eq!(machine.store.find_local(&machine.wanted(&name)).unwrap(), None);
    let image = machine.load(&name).unwrap();
    assert_eq!(read(&image, "version"), "1");
    assert_eq!(machine.steps(&name), []);
    assert_eq!(machine.steps(&image.repo_digest.unwrap()), []);

    machine.store.add(&name, None, &|_| {}).unwrap();
    assert_eq!(read(&machine.load(&name).unwrap(), "version"), "2");
}

#[test]
fn each_failure_has_its_own_message() {
    let [missing, limited, broken, wrong] =
        [404, 429, 503, 200].map(|status| serve(move |_| response(status, &[], "")));
    let mut machine = online();
    assert_problem!(machine.load(&format!("{missing}/api")), Problem::NotFound { .. });
    assert_problem!(machine.load(&format!("{limited}/api")), Problem::RateLimited { .. });
    assert_problem!(machine.load(&format!("{broken}/api")), Problem::Status { status: 503, .. });
    assert_problem!(machine.load(&format!("{wrong}/api@{}", Digest::of(b"a"))), Problem::WrongDigest { .. });

    let looping = serve(|_| response(307, &["location: /again"], ""));
    assert_problem!(machine.load(&format!("{looping}/api")), Problem::Protocol(_));
    machine.set("FERRET_IMAGE_PULL", "no");
    assert_problem!(machine.load(&format!("{missing}/api")), Problem::InvalidPullPolicy(_));
}

#[test]
fn a_broken_download_is_resumed_with_or_without_ranges() {
    for supports_ranges in [true, false] {
        let host = serve(move |request| {
            let mut bytes = open_registry(request);
            match request.header("range").trim_start_matches("bytes=").trim_end_matches('-').parse::<usize>() {
                Ok(offset) if supports_ranges => return response(206, &[], &find(request, "1").unwrap()[offset..]),
                Err(_) if request.path.contains("blobs") => bytes.truncate(bytes.len() - 100),
                _ => {}
            }
            bytes
        });
        let machine = online();
        assert_eq!(read(&machine.load(&format!("{host}/api")).unwrap(), "version"), "1");
    }
}

#[test]
fn a_download_that_keeps_breaking_leaves_only_complete_layers() {
    let host = serve(|request| {
        let mut bytes = open_registry(request);
        if request.path.ends_with(Digest::of(&file("version", "1")).hex()) {
            bytes.truncate(700);
        }
        bytes
    });
    let machine = online();
    assert_problem!(machine.load(&format!("{host}/api")), Problem::Network { .. });
    assert_eq!(["scratch", "layers", "images"].map(|kind| machine.count_cached(kind)), [0, 1, 0]);
    machine.load(&format!("{}/api", serve(open_registry))).unwrap();
}

#[test]
fn a_password_logs_in_and_a_wrong_one_is_not_shown() {
    for host in [serve(basic_registry), token_registry(has_password)] {
        let name = format!("{host}/api");
        assert_problem!(online().load(&name), Problem::LoginRequired { .. });
        assert_problem!(logged_in(&host, &json!({ "auth": "wrong" })).load(&name), Problem::LoginRefused { .. });
        logged_in(&host, &json!({ "auth": LOGIN })).load(&name).unwrap();

        for login in [json!({ "auth": "hunter3" }), json!({ "auth": "hunter3\0" }), json!("hunter3")] {
            let error = logged_in(&host, &login).load(&name).unwrap_err();
            assert!(!format!("{error} {error:?}").contains("hunter3"), "{error}");
        }
    }
}

#[test]
fn the_tokens_beside_a_login_are_not_sent() {
    let host = serve(basic_registry);
    let machine = online();
    let url = format!("https://{host}/v1/");
    let auths = json!({
        url.clone(): { "auth": LOGIN },
        url.clone() + "access-token": { "auth": "bWU6YWNjZXNz" },
        url + "refresh-token": { "auth": "bWU6cmVmcmVzaA==" },
    });
    machine.write(".docker/config.json", json!({ "auths": auths }).to_string());
    machine.load(&format!("{host}/api")).unwrap();
}

#[test]
fn podman_logins_and_identity_tokens_are_used() {
    let host = token_registry(|request| request.body.contains("grant_type=refresh_token&refresh_token=hunter2"));
    let machine = logged_in(&host, &json!({}));
    let logins = json!({ "auths": { &host: { "identitytoken": "hunter2" } } });
    machine.write(".config/containers/auth.json", logins.to_string());
    machine.load(&format!("{host}/api")).unwrap();
}

#[test]
fn a_credential_helper_matters_only_for_a_private_image() {
    let host = token_registry(has_password);
    let machine = online();
    machine
        .write(".docker/config.json", json!({ "credsStore": "missing", "credHelpers": { &host: "own" } }).to_string());
    machine.load(&format!("{}/api", token_registry(|_| true))).unwrap();

    machine.install("docker-credential-own", "echo hunter2; echo hunter2 >&2; exit 1");
    let message = machine.load(&format!("{host}/api")).unwrap_err().to_string();
    assert!(message.contains("docker-credential-own") && !message.contains("hunter2"), "{message}");

    let reply = json!({ "Username": "me", "Secret": "hunter2" });
    machine.install("docker-credential-own", &format!(r#"[ "$1 $(cat)" = 'get {host}' ] && echo '{reply}'"#));
    machine.load(&format!("{host}/api")).unwrap();
}

#[test]
fn the_target_of_a_redirect_gets_no_credentials_even_if_it_asks() {
    for asks in [false, true] {
        let (sender, received) = mpsc::channel();
        let storage = serve(move |request| {
            sender.send(request.header("authorization").to_owned()).unwrap();
            let challenge = format!(r#"www-authenticate: Bearer realm="http://{}/""#, request.header("host"));
            if asks { response(401, &[&challenge], "") } else { open_registry(request) }
        });
        let host = serve(move |request| {
            if has_password(request) && request.path.contains("blobs") {
                return response(307, &[&format!("location: http://{storage}{}", request.path)], "");
            }
            basic_registry(request)
        });

        assert_eq!(logged_in(&host, &json!({ "auth": LOGIN })).load(&format!("{host}/api")).is_err(), asks);
        assert_eq!(received.try_iter().max().unwrap(), "");
    }
}

/// Serves a self-signed certificate. Returns whether it is trusted once it is in `certs.d`.
fn is_trusted(name: &str, change: impl FnOnce(&mut rcgen::CertificateParams)) -> bool {
    let mut parameters = rcgen::CertificateParams::new([name.to_owned()]).unwrap();
    change(&mut parameters);
    let key = rcgen::KeyPair::generate().unwrap();
    let certificate = parameters.self_signed(&key).unwrap();
    let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
    #[expect(deprecated, reason = "the build has only one provider")]
    let tls = ServerConfig::builder().with_no_client_auth().with_single_cert(vec![certificate.der().clone()], key);
    let host = serve_with(Some(Arc::new(tls.unwrap())), Box::new(open_registry));

    let machine = online();
    assert_problem!(machine.load(&format!("{host}/api")), Problem::Tls { .. });
    machine.write(&format!("etc/docker/certs.d/{host}/ca.crt"), certificate.pem());
    machine.load(&format!("{host}/api")).is_ok()
}

#[test]
fn an_installed_certificate_is_trusted_for_its_name_and_period() {
    assert!(is_trusted("127.0.0.1", |_| {}));
    assert!(is_trusted("127.0.0.1", |it| it.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained)));
    assert!(!is_trusted("other.invalid", |_| {}));
    assert!(!is_trusted("127.0.0.1", |it| it.not_after = rcgen::date_time_ymd(2001, 1, 1)));
}

#[test]
fn a_rate_limit_is_waited_for_only_if_it_is_short() {
    let load_after = |wait: &'static str| {
        let mut is_limited = true;
        let host = serve(move |request| {
            if request.path.contains("blobs") && std::mem::take(&mut is_limited) {
                return response(429, &[&format!("retry-after: {wait}"), "date: Fri, 01 Jan 2027 00:00:00 GMT"], "");
            }
            open_registry(request)
        });
        online().load(&format!("{host}/api"))
    };
    assert!(load_after("0").is_ok());
    assert_problem!(load_after("3600"), Problem::RateLimited { .. });
    assert_problem!(load_after("Fri, 01 Jan 2027 06:00:00 GMT"), Problem::RateLimited { .. });
}

#[test]
fn an_image_that_its_engine_cannot_save_is_downloaded_by_its_digest() {
    let index = Layout::version("1").files.remove("index.json").unwrap();
    let id = Digest::of(&index);
    let host = serve(move |request| match request.path.rsplit('/').next() {
        Some("latest") => response(404, &[], ""),
        _ => response(200, &[], find(request, "1").unwrap_or_else(|| index.clone())),
    });

    let machine = online();
    let inspection = json!([{ "Id": id, "Os": "", "Architecture": "", "RepoDigests": [format!("{host}/api@{id}")] }]);
    machine.install("docker", &format!("[ $2 = inspect ] && echo '{inspection}'"));
    assert_eq!(read(&machine.load(&format!("{host}/api")).unwrap(), "version"), "1");
}

#[test]
fn a_registry_on_loopback_is_reached_without_the_proxy() {
    let proxy = serve(|_| response(403, &[], ""));
    let mut machine = online();
    machine.store.settings.proxy = Some(ureq::Proxy::new(&format!("http://{proxy}")).unwrap());
    machine.load(&format!("{}/api", serve(open_registry))).unwrap();
}
