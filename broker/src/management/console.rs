//! Serves the web console. Its files are embedded in the binary and load no external resources.

use super::response::ApiResponse;

const SCRIPT: &str = "text/javascript; charset=utf-8";

pub(super) fn page(path: &[&str]) -> ApiResponse {
    match path {
        [] => ApiResponse::text("text/html; charset=utf-8", include_str!("console/index.html")),
        ["console.css"] => ApiResponse::text("text/css; charset=utf-8", include_str!("console/console.css")),
        ["console.js"] => ApiResponse::text(SCRIPT, include_str!("console/console.js")),
        ["chart.js"] => ApiResponse::text(SCRIPT, include_str!("console/chart.js")),
        ["diagnostics.js"] => ApiResponse::text(SCRIPT, include_str!("console/diagnostics.js")),
        ["elements.js"] => ApiResponse::text(SCRIPT, include_str!("console/elements.js")),
        _ => ApiResponse::not_found(),
    }
}
