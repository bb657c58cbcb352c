//! Serves the web console. Its files are embedded in the binary and load no external resources.

use super::answer::Answer;

pub(super) fn page(path: &[&str]) -> Answer {
    match path {
        [] => Answer::text("text/html; charset=utf-8", include_str!("console/index.html")),
        ["console.css"] => Answer::text("text/css; charset=utf-8", include_str!("console/console.css")),
        ["console.js"] => Answer::text("text/javascript; charset=utf-8", include_str!("console/console.js")),
        _ => Answer::not_found(),
    }
}
