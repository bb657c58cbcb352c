//! The stub's routes: the requests that each one matches, and its response.

use std::time::Duration;

use super::Request;
use crate::{
    Error,
    http::{self, Headers},
    options::Options,
};
use ferret_text::internal::wildcard::matches;

#[derive(Default)]
pub(super) struct Route {
    method: String,
    /// `*` matches any text. A pattern with `?` is compared with the query too.
    pattern: String,
    pub status: u16,
    pub delay: Duration,
    headers: Headers,
    body: String,
    content_type: Option<&'static str>,
}

impl Route {
    /// A stub without routes accepts every request.
    pub fn read_all(options: &Options) -> Result<Vec<Self>, Error> {
        let mut groups = options.groups("route");
        if groups.is_empty() {
            groups.push(Options::parse(["--route", "*", "--json", "{}"].map(str::to_owned))?);
        }
        Ok(groups.iter().map(Self::read).collect())
    }

    fn read(options: &Options) -> Self {
        let request = options.get("route").unwrap_or_default();
        let (method, pattern) = request.split_once(' ').unwrap_or(("*", request));
        let json = options.get("json");
        let text = options.get("body");
        Self {
            method: method.to_owned(),
            pattern: pattern.to_owned(),
            status: options.required("status").unwrap_or(200),
            delay: Duration::from_micros(options.required("delay-us").unwrap_or(0)),
            headers: options.headers(),
            body: json.or(text).unwrap_or_default().to_owned(),
            content_type: json.map(|_| "application/json").or(text.map(|_| "text/plain; charset=utf-8")),
        }
    }

    pub fn not_found() -> Self {
        Self { status: 404, ..Self::default() }
    }

    pub fn matches(&self, request: &Request) -> bool {
        let target = if self.pattern.contains('?') { &request.target } else { request.path() };
        matches(&self.method, &request.method) && matches(&self.pattern, target)
    }

    /// Returns the response to the call with this number.
    pub fn response(&self, request: &Request, number: u64) -> String {
        let numbered = |text: &str| text.replace("{n}", &number.to_string());
        let body = numbered(&self.body);
        let length = body.len().to_string();
        let may_have_body = ![204, 304].contains(&self.status);
        let mut defaults = Vec::from_iter(self.content_type.map(|value| ("Content-Type", value)));
        defaults.extend(may_have_body.then_some(("Content-Length", length.as_str())));
        defaults.extend((!request.keeps_connection).then_some(("Connection", "close")));
        let headers = self.headers.iter().map(|(name, value)| (name.clone(), numbered(value))).collect();
        let head = http::head(&format!("HTTP/1.1 {} ", self.status), &headers, &defaults);
        if may_have_body && request.method != "HEAD" { head + &body } else { head }
    }
}
