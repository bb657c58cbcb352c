//! Routes request paths to pages.

use std::{borrow::Cow, path::Path};

use ferret_reports::{
    StoreFilter, StoredInvocation, StoredRun, Verdict, render_calls_html, render_difference_html, render_scenario_html,
    render_store_html,
};
use hyper::StatusCode;

use crate::{
    commands::{
        diff::{changed_metrics, difference},
        serve::store::Store,
    },
    files::{
        layout::HISTORY_FILE,
        run_folder::{LoadRunError, RunFolder},
    },
    runner::loader::LoadedRun,
};

const HTML: &str = "text/html; charset=utf-8";
const PLAIN: &str = "text/plain; charset=utf-8";

/// The status and content of an HTTP response.
pub(crate) struct Page {
    pub(crate) status: StatusCode,
    /// The media type of the body.
    pub(crate) content_type: &'static str,
    /// Whether the body is a stored file, which may come from an untrusted source such as a downloaded CI artifact.
    pub(crate) untrusted: bool,
    pub(crate) body: Vec<u8>,
}

impl Page {
    pub(crate) fn text(status: StatusCode, text: &str) -> Self {
        Self { status, content_type: PLAIN, untrusted: false, body: format!("{text}\n").into_bytes() }
    }

    fn html(text: String) -> Self {
        Self { status: StatusCode::OK, content_type: HTML, untrusted: false, body: text.into_bytes() }
    }

    fn not_found(what: &str) -> Self {
        Self::text(StatusCode::NOT_FOUND, what)
    }
}

/// Returns the page for a request. `path` and `query` are still percent-encoded.
pub(crate) fn page(store: &Store, path: &str, query: &str) -> Page {
    let parameter = |name: &str| {
        let mut pairs = form_urlencoded::parse(query.as_bytes());
        pairs.find(|(key, value)| key == name && !value.is_empty()).map(|(_, value)| value)
    };
    match path {
        "/" => list(store, parameter),
        "/compare" => match (parameter("a"), parameter("b")) {
            (Some(first), Some(second)) => compare(store, &first, &second),
            _ => Page::not_found(
                "Compare what? /compare?a=CALL&b=CALL, or two runs: /compare?a=CALL/SCENARIO/seed-1&b=…",
            ),
        },
        "/scenario" => match parameter("name") {
            Some(name) => scenario(store, &name),
            None => Page::not_found("Which scenario? /scenario?name=NAME"),
        },
        _ => match path.strip_prefix("/files/") {
            Some(file) => self::file(store, file),
            None => Page::not_found("There is no such page. The list of runs is at /"),
        },
    }
}

fn list<'q>(store: &Store, parameter: impl Fn(&str) -> Option<Cow<'q, str>>) -> Page {
    let failed_only = parameter("verdict").is_some_and(|name| name == "failed");
    let verdict = parameter("verdict").filter(|_| !failed_only).map(|name| Verdict::from_name(&name));
    let verdict = match verdict {
        Some(None) => return Page::not_found("There is no such verdict."),
        Some(verdict) => verdict,
        None => None,
    };
    let filter = StoreFilter {
        text: parameter("text").unwrap_or_default().into_owned(),
        verdict,
        tag: parameter("tag").map(Cow::into_owned),
    };
    let (calls, unsearched) = store.sweeps();
    Page::html(render_store_html(&store.name, &calls, &unsearched, &filter, failed_only))
}

/// Renders the comparison of two sweeps or two runs. A sweep with a single run is treated as that run.
fn compare(store: &Store, first: &str, second: &str) -> Page {
    let (calls, _) = store.sweeps();
    let call = |id: &str| calls.iter().find(|call| call.id == id);
    let run_of = |id: &str| match call(id) {
        Some(StoredInvocation { runs, .. }) if runs.len() == 1 => Some(runs[0].folder.clone()),
        Some(_) => None,
        None => Some(id.to_owned()),
    };
    match (run_of(first), run_of(second), call(first), call(second)) {
        (Some(first), Some(second), ..) => compare_runs(store, &first, &second),
        (_, _, Some(first), Some(second)) => Page::html(render_calls_html(first, second)),
        _ => Page::not_found(
            "A sweep of several runs cannot be compared with a single run. Choose two sweeps or two runs.",
        ),
    }
}

fn compare_runs(store: &Store, first: &str, second: &str) -> Page {
    let missing = || Page::not_found("There is no such run in the store.");
    let Some((first_folder, first)) = store.run(first) else { return missing() };
    let Some((second_folder, second)) = store.run(second) else { return missing() };
    let read = |folder: &Path| {
        let run = RunFolder::only(folder)?;
        let file = folder.join(HISTORY_FILE);
        // Reject a symlink that leads out of the store. If the file is missing, `history` returns an error with advice.
        if file.exists() && store.resolve_inside(&file).is_none() {
            return Err(LoadRunError::NotFound(folder.to_owned()));
        }
        let history = run.history()?;
        Ok(LoadedRun::new(run.record, history))
    };
    let difference = read(&first_folder).and_then(|first| Ok(difference(&first, &read(&second_folder)?)));
    let difference = difference.map_err(|error| error.to_string());

    // The records have the metrics, also of a run that has kept no history.
    let records = RunFolder::only(&first_folder).ok().zip(RunFolder::only(&second_folder).ok());
    let moved = records.map(|(first, second)| changed_metrics(&first.record, &second.record)).unwrap_or_default();
    let difference = difference.as_ref().map_err(|reason| (reason.as_str(), &moved[..]));
    Page::html(render_difference_html(&first, &second, difference))
}

fn scenario(store: &Store, name: &str) -> Page {
    let (calls, _) = store.sweeps();
    let mut all: Vec<(u64, &StoredRun)> = Vec::new();
    for call in calls.iter().rev() {
        all.extend(call.runs.iter().filter(|run| run.scenario.name == name).map(|run| (call.time, run)));
    }
    if all.is_empty() {
        return Page::not_found("The store has no run of that scenario.");
    }
    Page::html(render_scenario_html(name, &all))
}

fn file(store: &Store, address: &str) -> Page {
    let Some((path, body)) = store.file(address) else { return Page::not_found("There is no such file in the store.") };
    let extension = path.extension().and_then(|extension| extension.to_str()).unwrap_or_default();
    let kind = match extension {
        "html" => HTML,
        "json" => "application/json",
        "gz" => "application/gzip",
        // Serve scenarios, summaries and JUnit files as plain text, so that the browser never executes them.
        _ => PLAIN,
    };
    Page { status: StatusCode::OK, content_type: kind, untrusted: true, body }
}
