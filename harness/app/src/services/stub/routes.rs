//! The stub's routes: the requests that each one matches, and its response.

use std::time::Duration;

use bytes::Bytes;
use ferret_scenario::text::wildcard::matches;
use http_body_util::Full;
use hyper::Response;

use super::Request;
use crate::services::{
    Error,
    http::{self, Headers},
    options::Options,
};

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
    pub fn response(&self, number: u64) -> Result<Response<Full<Bytes>>, hyper::http::Error> {
        let numbered = |text: &str| text.replace("{n}", &number.to_string());
        let defaults = Vec::from_iter(self.content_type.map(|value| ("Content-Type", value)));
        let headers = self.headers.iter().map(|(name, value)| (name.clone(), numbered(value))).collect();

        let mut response = Response::builder().status(self.status).body(numbered(&self.body).into())?;
        *response.headers_mut() = http::header_map(&defaults, &headers)?;
        Ok(response)
    }
}
