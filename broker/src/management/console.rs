//! Serves the web console. Its files are embedded in the binary and load no external resources.

use super::response::ApiResponse;

const PAGE: &str = "text/html; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";

pub(super) fn page(path: &[&str]) -> ApiResponse {
    match path {
        [] => ApiResponse::text(PAGE, include_str!("console/index.html")),
        ["signed-out"] => ApiResponse::text(PAGE, include_str!("console/signed-out.html")),
        ["console.css"] => ApiResponse::text("text/css; charset=utf-8", include_str!("console/console.css")),
        ["console.js"] => ApiResponse::text(SCRIPT, include_str!("console/console.js")),
        ["api.js"] => ApiResponse::text(SCRIPT, include_str!("console/api.js")),
        ["chart.js"] => ApiResponse::text(SCRIPT, include_str!("console/chart.js")),
        ["diagnostics.js"] => ApiResponse::text(SCRIPT, include_str!("console/diagnostics.js")),
        ["dialog.js"] => ApiResponse::text(SCRIPT, include_str!("console/dialog.js")),
        ["elements.js"] => ApiResponse::text(SCRIPT, include_str!("console/elements.js")),
        ["patch.js"] => ApiResponse::text(SCRIPT, include_str!("console/patch.js")),
        _ => ApiResponse::not_found(),
    }
}
