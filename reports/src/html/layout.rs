//! The layout that all pages share: styles, scripts, the top bar and the Content Security Policy.

use maud::{Markup, PreEscaped, html};

use crate::escape::show_controls;

const STYLE: &str = concat!(
    include_str!("page/base.css"),
    include_str!("page/run.css"),
    include_str!("page/timeline.css"),
    include_str!("page/overview.css"),
    include_str!("page/media.css"),
);

/// The script of every page.
const SCRIPT: &str = include_str!("page/page.js");

/// The additional script of a run's page. Each file depends only on the files before it.
const RUN_SCRIPT: &str = concat!(
    include_str!("page/format.js"),
    include_str!("page/decode.js"),
    include_str!("page/index.js"),
    include_str!("page/queue.js"),
    include_str!("page/view.js"),
    include_str!("page/paint.js"),
    include_str!("page/lanes.js"),
    include_str!("page/clients.js"),
    include_str!("page/charts.js"),
    include_str!("page/growth.js"),
    include_str!("page/depth.js"),
    include_str!("page/processes.js"),
    include_str!("page/fold.js"),
    include_str!("page/panels.js"),
    include_str!("page/life.js"),
    include_str!("page/search.js"),
    include_str!("page/replicas.js"),
    include_str!("page/run.js"),
);

/// The style of the pages that can show an application.
const APPLICATION_STYLE: &str = include_str!("page/application.css");
const GATE_STYLE: &str = concat!(include_str!("page/application.css"), include_str!("page/queues.css"));
const RUN_STYLE: &str =
    concat!(include_str!("page/application.css"), include_str!("page/story.css"), include_str!("page/replicas.css"));

/// The additional style and script of the `ferret serve` pages.
const STORE_STYLE: &str = include_str!("page/store.css");
const STORE_SCRIPT: &str = include_str!("page/store.js");

/// The Content Security Policy of every page. It allows inline scripts and styles, and no network requests.
pub const POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'; script-src 'unsafe-inline'; img-src data:; \
                      base-uri 'none'; form-action 'none'";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Run,
    Overview,
    Gate,
    History,
    Store,
}

/// The sticky top bar: a link to `home`, the search box, the theme button and further `buttons`.
pub(super) fn bar(home: &str, title: Markup, search: Markup, buttons: Markup) -> Markup {
    html! {
        div.bar {
            a.home href=(home) { b { "Ferret" } " " (title) }
            (search)
            button #theme type="button" aria-label="Switch between dark and light" { "Dark" }
            (buttons)
        }
    }
}

/// Renders a complete document. Maud escapes only markup, so control characters are made visible here, for all pages.
pub(super) fn page(title: &str, kind: Kind, body: Markup) -> String {
    let (style, script) = match kind {
        Kind::Run => (RUN_STYLE, RUN_SCRIPT),
        Kind::Store => (STORE_STYLE, STORE_SCRIPT),
        Kind::Overview => (APPLICATION_STYLE, ""),
        Kind::Gate => (GATE_STYLE, ""),
        Kind::History => ("", ""),
    };
    let lines = SCRIPT.split_inclusive('\n').chain(script.split_inclusive('\n'));
    let script: String = lines.filter(|line| !line.trim_start().starts_with("//")).collect();

    let page = html! {
        // `is_history_html` matches the doctype in lower case, and `maud::DOCTYPE` is in upper case.
        (PreEscaped("<!doctype html>\n"))
        html lang="en" {
            head {
                meta charset="utf-8";
                meta http-equiv="Content-Security-Policy" content=(POLICY);
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { (show_controls(title)) " · Ferret" }
                style { "\n" (PreEscaped(STYLE)) (PreEscaped(style)) }
            }
            body {
                (PreEscaped(show_controls(&body.into_string())))
                script { (PreEscaped(format!("\n\"use strict\";\n(() => {{\n{script}}})();\n"))) }
            }
        }
        "\n"
    };
    page.into_string()
}
