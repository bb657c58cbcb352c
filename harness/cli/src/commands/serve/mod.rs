//! `ferret serve`: a read-only local web server for browsing stored runs.
//!
//! There is no authentication, so the server listens only on a loopback address. It also requires a loopback name in
//! the `Host` header, which prevents DNS rebinding.
//!
//! Stored files are untrusted, so each is served in a sandbox with a unique origin. A report therefore has no browser
//! storage, and its theme setting lasts only while the page is open.
//!
//! A report depends only on its own runs, so trends across runs need a server. It uses hyper on the existing tokio
//! dependency. The smaller `tiny_http` was rejected for its lack of recent releases.

mod pages;
mod search;
mod store;

use std::{
    convert::Infallible,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    rc::Rc,
    time::Duration,
};

use clap::Args;
use http_body_util::Full;
use hyper::{
    Method, Request, Response, StatusCode,
    body::{Bytes, Incoming},
    header,
    header::HeaderValue,
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::TcpListener;

use crate::{
    commands::serve::{pages::Page, store::Store},
    error::{CommandResult, argument::ArgumentError, usage::UsageError},
    exit_status::Exit,
    runner::interrupt::Interrupt,
    terminal::{escape::Shown, streams::Streams},
};

const EXAMPLES: &str = "\
Examples:
  ferret serve
      All runs below target/ferret, newest first: filter them by text, verdict or tag, open their
      reports, compare two, see how one scenario fared over time. New runs appear on reload.
  ferret serve artifacts --listen 127.0.0.1:0
      Serves another folder on a free port, and prints the port. Reports may be untrusted, so each
      is sandboxed. A theme chosen in a report lasts only while that page is open.
  ssh -L 7979:127.0.0.1:7979 HOST
      How to see what `ferret serve` shows on another machine: it listens on the loopback address
      only, because it has no authentication.

Results are found at any depth. The search does not follow symbolic links, and skips folders such
as node_modules and .git; the list names the folders that were not searched.

The server is read-only. Press Ctrl-C to stop it.

Exit codes: 0 ended by Ctrl-C · 2 no such folder, not a loopback address, or the port is taken";

/// List, filter and compare stored runs in a browser
#[derive(Debug, Args)]
#[command(after_long_help = EXAMPLES, after_help = "See `ferret serve --help` for examples and exit codes.")]
pub(crate) struct ServeArgs {
    /// The folder with the runs
    #[arg(value_name = "DIR", default_value = "target/ferret")]
    folder: PathBuf,

    /// The address to listen on; port 0 selects a free port
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "127.0.0.1:7979", value_parser = parse_loopback_address)]
    listen: SocketAddr,
}

/// The polling interval for Ctrl-C.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

fn parse_loopback_address(text: &str) -> Result<SocketAddr, ArgumentError> {
    let address = text.replacen("localhost:", "127.0.0.1:", 1);
    let address: SocketAddr = address.parse().map_err(|_| ArgumentError::MalformedAddress)?;
    if !address.ip().is_loopback() {
        return Err(ArgumentError::NotLoopback(address));
    }
    Ok(address)
}

pub(crate) fn serve(args: &ServeArgs, interrupt: &Interrupt, streams: &mut Streams<'_>) -> CommandResult {
    let folder = args.folder.shown();
    let store =
        Store::open(&args.folder).map_err(|error| UsageError::CannotServe { folder: args.folder.clone(), error })?;
    let store = Rc::new(store);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let tasks = tokio::task::LocalSet::new();
    tasks.block_on(&runtime, async {
        let address = args.listen;
        let listener = TcpListener::bind(address).await.map_err(|error| UsageError::CannotListen { address, error })?;
        writeln!(streams.out, "{folder} is shown on http://{}/ (Ctrl-C ends it)", listener.local_addr()?)?;
        streams.out.flush()?;
        while !interrupt.asked() {
            let accepted = tokio::select! {
                accepted = listener.accept() => accepted,
                () = tick() => continue,
            };
            let Ok((stream, _)) = accepted else {
                // Accept errors, such as an aborted connection or a lack of file descriptors, are not fatal. Wait
                // before retrying, to avoid a busy loop.
                tick().await;
                continue;
            };
            let store = store.clone();
            let service = service_fn(move |request| {
                let response = handle_request(&store, &request);
                async move { Ok::<_, Infallible>(response) }
            });
            let connection =
                http1::Builder::new().timer(TokioTimer::new()).serve_connection(TokioIo::new(stream), service);
            #[expect(clippy::disallowed_methods, reason = "real sockets in real time; not part of a simulation")]
            tokio::task::spawn_local(async move {
                // A connection error affects only that client.
                let _ = connection.await;
            });
        }
        Ok(Exit::Pass)
    })
}

async fn tick() {
    #[expect(clippy::disallowed_methods, reason = "real sockets in real time; not part of a simulation")]
    tokio::time::sleep(POLL_INTERVAL).await;
}

fn handle_request(store: &Store, request: &Request<Incoming>) -> Response<Full<Bytes>> {
    let page = match rejection_page(request) {
        Some(page) => page,
        None => pages::page(store, request.uri().path(), request.uri().query().unwrap_or_default()),
    };
    respond(page, request.method() == Method::HEAD)
}

/// Returns an error page if the request names a non-loopback host, or uses a method other than GET or HEAD.
fn rejection_page(request: &Request<Incoming>) -> Option<Page> {
    let mut hosts = request.headers().get_all(header::HOST).iter();
    let host = hosts.next().and_then(|host| host.to_str().ok()).filter(|_| hosts.next().is_none());
    if !host.is_some_and(is_loopback_host) {
        let why = "The Host header must be a loopback name: localhost, 127.0.0.1 or [::1].";
        return Some(Page::text(StatusCode::FORBIDDEN, why));
    }
    if request.uri().authority().is_some_and(|authority| !is_loopback_host(authority.as_str())) {
        return Some(Page::text(StatusCode::FORBIDDEN, "This server is not a proxy."));
    }
    if request.method() != Method::GET && request.method() != Method::HEAD {
        return Some(Page::text(StatusCode::METHOD_NOT_ALLOWED, "The store is read-only: GET and HEAD only."));
    }
    None
}

/// Returns whether a `Host` header is `localhost` or a loopback address.
fn is_loopback_host(host: &str) -> bool {
    let name = match host.rsplit_once(':') {
        Some((name, port)) if !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    };
    let address = name.strip_prefix('[').and_then(|name| name.strip_suffix(']')).unwrap_or(name);
    name.eq_ignore_ascii_case("localhost") || address.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

/// The content security policy added to [`ferret_reports::PAGE_POLICY`] for stored files. They may run scripts and open
/// links, including in new windows. Without `allow-same-origin`, they cannot read or control other pages.
const SANDBOX_POLICY: &str = "sandbox allow-scripts allow-popups allow-top-navigation-by-user-activation";

fn respond(page: Page, head: bool) -> Response<Full<Bytes>> {
    let length = page.body.len();
    let mut response = Response::new(Full::new(if head { Bytes::new() } else { page.body.into() }));
    *response.status_mut() = page.status;
    let headers = response.headers_mut();
    for (name, value) in [
        (header::CONTENT_TYPE, page.content_type),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::X_FRAME_OPTIONS, "DENY"),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::CACHE_CONTROL, "no-store"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
    headers.append(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static(ferret_reports::PAGE_POLICY));
    if page.untrusted {
        headers.append(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static(SANDBOX_POLICY));
    }
    headers.insert("cross-origin-resource-policy", HeaderValue::from_static("same-origin"));
    headers.insert(header::CONTENT_LENGTH, HeaderValue::from(length));
    if page.status == StatusCode::METHOD_NOT_ALLOWED {
        headers.insert(header::ALLOW, HeaderValue::from_static("GET, HEAD"));
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loopback_addresses_are_listened_on() {
        for fine in ["127.0.0.1:0", "127.8.9.1:7979", "[::1]:7979", "localhost:80"] {
            assert!(parse_loopback_address(fine).is_ok(), "{fine}");
        }
        for wrong in ["0.0.0.0:80", "[::]:80", "192.168.1.2:80", "7979", "example.org:80", "[::ffff:10.0.0.1]:80"] {
            assert!(parse_loopback_address(wrong).is_err(), "{wrong}");
        }
        let why = parse_loopback_address("0.0.0.0:80").expect_err("a wildcard address is rejected").to_string();
        assert!(why.starts_with("0.0.0.0 is not a loopback address") && why.contains("127.0.0.1:80"), "{why}");
    }

    #[test]
    fn only_loopback_hosts_are_answered() {
        for fine in ["localhost", "LOCALHOST:7979", "127.0.0.1:7979", "127.0.0.1", "[::1]:7979", "[::1]"] {
            assert!(is_loopback_host(fine), "{fine}");
        }
        let strange =
            ["", "evil.example", "localhost.evil.example", "127.0.0.1.evil.example:80", "localhost:", "0.0.0.0"];
        for wrong in strange.into_iter().chain(["10.0.0.1:80", "localhost:80@evil.example", "[::1", "evil.example:127"])
        {
            assert!(!is_loopback_host(wrong), "{wrong}");
        }
    }
}
