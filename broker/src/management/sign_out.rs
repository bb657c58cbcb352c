//! Signs a browser out of the console.
//!
//! A browser keeps a Basic login until it exits, and a page cannot delete it. It does keep only one login for each
//! realm. So the console requests `/sign-out` with a placeholder login, which replaces the user's. The placeholder has
//! no rights anywhere, so the next visit to the console asks for a password again.

use hyper::{HeaderMap, StatusCode};

use super::{request::credentials, response::ApiResponse};

/// Both the name and the password of the placeholder login. `console/api.js` has the same text.
const PLACEHOLDER: &str = "warren-signed-out";

pub(super) fn is_placeholder((name, password): &(String, String)) -> bool {
    name == PLACEHOLDER && password == PLACEHOLDER
}

/// Answers a request that is part of signing out, and returns `None` for all others.
pub(super) fn response(path: &str, headers: &HeaderMap, by_console: bool) -> Option<ApiResponse> {
    let is_signed_out = credentials(headers).as_ref().is_some_and(is_placeholder);
    match path {
        "/sign-out" if is_signed_out => Some(ApiResponse::status(StatusCode::NO_CONTENT)),
        // A browser sends the placeholder only after a challenge.
        "/sign-out" => Some(ApiResponse::unauthorized()),
        // This confirms the sign-out to the console. It has no challenge, which would open a password prompt.
        _ if is_signed_out && by_console => Some(ApiResponse::forbidden("Signed out")),
        _ => None,
    }
}
