//! Tests which results `ferret serve` finds, and what it shows about live runs, vacuous runs and gates.

use super::*;

fn assert_has(page: &str, parts: &[&str]) {
    let main = page.split("<main").nth(1).expect("a page");
    for part in parts {
        assert!(main.contains(part), "{part} in {main}");
    }
}

#[test]
fn results_are_found_at_any_depth_and_skipped_folders_are_named() {
    let folder = store();
    let root = folder.path().join("store");
    for out in ["a/b/c/d/e/f", "node_modules/x", &format!("{OLD}/nested")] {
        run(&folder, &root.join(out), &["calm"], &[], &FakeSimulator::default());
    }
    symlink("..", root.join("a/b/loop")).expect("a link");
    symlink("itself", root.join("itself")).expect("a link");
    let list = Server::of(folder).get("/").body;
    assert_has(&list, &["4 invocations", "/files/a/b/c/d/e/f/report.html", "/nested/report.html"]);
    assert_has(&list, &["node_modules: it belongs to another tool", "up: it is a link"]);
}

#[test]
fn the_served_folder_may_itself_be_a_sweep_or_a_run() {
    for served in [NEW.to_owned(), format!("{NEW}/calm/seed-2")] {
        let folder = store();
        let server = Server::start(serve(&folder.path().join("store").join(served), "127.0.0.1:0"), folder);
        assert_has(&server.get("/?verdict=violated").body, &["1 invocation in", "href=\"/files/report.html\""]);
        assert_eq!(server.get("/files/report.html").status, 200);
    }
}

#[test]
fn runs_without_a_sweep_file_are_listed_as_incomplete() {
    let folder = store();
    fs::remove_file(folder.path().join("store").join(OLD).join("sweep.json")).expect("it was there");
    assert_has(&Server::of(folder).get("/?verdict=incomplete").body, &[OLD, "2 runs", "sweep.json is missing"]);
}

#[test]
fn every_page_names_a_simulated_rabbitmq() {
    let folder = store();
    let file = folder.path().join("store").join(OLD).join("calm/seed-1/run.json");
    let mut record: serde_json::Value = serde_json::from_slice(&fs::read(&file).expect("a record")).expect("JSON");
    record["scenario"]["broker"] = "rabbitmq".into();
    record["scenario"]["broker_version"] = "4.2.5".into();
    fs::write(file, record.to_string()).expect("it is written");
    let server = Server::of(folder);
    let sweeps = format!("/compare?a={OLD}&b={NEW}");
    let runs = format!("/compare?a={OLD}/calm/seed-1&b={NEW}/calm/seed-1");
    for path in ["/", "/?text=4.2.5", "/scenario?name=calm", &sweeps, &runs] {
        assert_eq!(server.get(path).body.matches("<b>RabbitMQ 4.2.5</b>, in virtual time").count(), 1, "{path}");
    }
}

#[test]
fn every_page_shows_the_broker_and_the_masked_command_of_a_live_run() {
    let folder = store();
    let file = folder.path().join("store").join(OLD).join("calm/seed-1/run.json");
    let mut record: serde_json::Value = serde_json::from_slice(&fs::read(&file).expect("a record")).expect("JSON");
    record["broker"] = "RabbitMQ <4>".into();
    record["replay"] = "ferret live calm.toml -- billing amqp://u:hunter2@h --password hunter2".into();
    fs::write(file, record.to_string()).expect("it is written");
    let server = Server::of(folder);
    let sweeps = format!("/compare?a={OLD}&b={NEW}");
    let runs = format!("/compare?a={OLD}/calm/seed-1&b={NEW}/calm/seed-1");
    for path in ["/", "/?text=rabbitmq+billing", "/scenario?name=calm", &sweeps, &runs] {
        let page = server.get(path).body;
        assert_has(&page, &["RabbitMQ &lt;4&gt;", "ferret live calm.toml -- billing"]);
        assert!(!page.contains("hunter2"), "{path}");
    }
    assert_has(&server.get(&sweeps).body, &["<td>live</td>"]);
    assert_has(&server.get("/?text=hunter2").body, &["Nothing matches"]);
}

#[test]
fn a_vacuous_run_is_a_failure_in_counts_filters_and_charts() {
    let folder = store();
    let script = FakeSimulator { bad: Some((2, Verdict::Vacuous)), ..FakeSimulator::default() };
    run(&folder, &folder.path().join("store/idle"), &["idle"], &[], &script);
    let server = Server::of(folder);
    assert_has(&server.get("/?verdict=failed").body, &["2 invocations of 3", "All failures <small>2<", "/files/idle/"]);
    assert_has(&server.get("/?verdict=vacuous").body, &["badge bad", "1 of 2 runs failed"]);
    assert_has(&server.get("/scenario?name=idle").body, &["1 of 2 runs failed", "<rect class=\"bad\"", "chip bad"]);
}

#[test]
fn a_failed_gate_whose_runs_pass_never_appears_to_pass() {
    let folder = store();
    let policy = folder.path().join("gate.toml");
    let out = folder.path().join("store/gated");
    let text = "version = 1\nname = 'main'\nscenarios = ['calm.toml']\nseeds = '1..1'\nexpect.sometimes = ['returned']";
    fs::write(&policy, text).expect("it is written");
    let args: Vec<OsString> = vec!["ferret".into(), "gate".into(), policy.into(), "--out".into(), out.clone().into()];
    capture(&args[1..], &FakeSimulator::default());
    let server = Server::of(folder);
    assert_has(&server.get("/?verdict=vacuous").body, &["sometimes returned", "never happened in 1 run<"]);
    assert_has(&server.get("/files/gated/report.html").body, &["Vacuous</span> Gate main: 1 of 2 checks failed"]);
    fs::write(out.join("gate.json"), "{").expect("it is damaged");
    assert_has(&server.get("/?verdict=incomplete").body, &["gated/gate.json"]);
    for file in ["gate.json", "junit.xml", "report.html"] {
        fs::remove_file(out.join(file)).expect("it was there");
    }
    assert_has(&server.get("/?verdict=incomplete").body, &["gated", "may have been killed"]);
}
