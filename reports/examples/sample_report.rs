//! Writes a sample page: `cargo run -p ferret-reports --example sample_report -- sample.html 12`.
//!
//! Arguments: the file to write, and `pass`, `violated`, `crowded` or `12` (the default is `violated`).

use ferret_reports::{EventLog, LinkedRun, RunPage, RunRecord, SkippedRuns, Verdict, render_overview_html};

#[path = "../tests/it/sample.rs"]
mod sample;

fn main() -> std::io::Result<()> {
    let mut arguments = std::env::args().skip(1);
    let path = arguments.next().unwrap_or_else(|| "sample.html".into());
    let page = match arguments.next().as_deref() {
        Some("pass") => run_page(sample::passing(1), &EventLog::default()),
        Some("crowded") => run_page(sample::crowded(), &EventLog::default()),
        Some("12") => {
            let runs = Vec::from_iter(sample::twelve().into_iter().map(Into::into));
            let linked: Vec<_> = runs.iter().map(|record| LinkedRun { record, page: "#" }).collect();
            render_overview_html(&linked, &SkippedRuns::default(), Verdict::Violated)
        }
        _ => run_page(sample::violated(7), &sample::events()),
    };
    std::fs::write(path, page)
}

fn run_page(run: RunRecord, events: &EventLog) -> String {
    RunPage { run: &run.into(), events, application: None, node_logs: &[] }.render()
}
