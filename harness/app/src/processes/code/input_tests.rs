//! A changed input makes a result stale, and another checkout or CI job does not.

use super::*;

const SCENARIO: &str = "version = 1\nname = 's'\nrun.duration = '1s'\ncluster.nodes = 1\n[[processes]]\nname = 'p'\n\
                        command = ['python3', 'app.py']\n\
                        env = { QUEUE = '${QUEUE}', DB_PASSWORD = '${LOGIN}', MODE = 'a' }\n\
                        [[load]]\npublish.queue = 'q'\njson = '{}'";
const FILES: [(&str, &str); 8] = [
    ("app.py", "import lib"),
    ("lib.py", "os.environ['PREFETCH'], os.environ['MODE'], os.environ['GITHUB_JOB'], os.environ['STRIPE_KEY']"),
    ("deploy.py", "os.environ['TARGET']"),
    ("rules.txt", r#"{"password":"one","url":"pg://me:one@db","ack":true}"#),
    ("db_password", "one"),
    ("dist/app.js", "old"),
    ("state.json", "old"),
    ("uv.lock", "old"),
];
const READ: [&str; 6] = ["lib.py", "rules.txt", "db_password", "dist/app.js", "state.json", "local.txt"];

/// Returns a new checkout in which `edit` has run, and its version.
fn checkout(edit: impl FnOnce(&Path), variable: Option<&str>) -> (tempfile::TempDir, CodeVersion) {
    let folder = tempfile::tempdir().unwrap();
    FILES.iter().for_each(|(name, text)| write(&folder.path().join(name), text));
    edit(folder.path());

    let scenario = Scenario::parse(&folder.path().join("s.toml").to_string_lossy(), SCENARIO).unwrap();
    let inherited = variable.into_iter().map(|name| (name.to_owned(), "new".to_owned())).collect();
    let environment = Environment::with_inherited(&scenario.application, inherited).unwrap();
    (folder, CodeVersion::with_environment(&scenario, &[], environment).unwrap())
}

fn write(path: &Path, text: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, text).unwrap();
}

/// Compares the stored version of a run with another checkout.
fn change(edit: impl FnOnce(&Path), variable: Option<&str>) -> Option<Difference> {
    let (first, mut version) = checkout(|_| {}, None);
    let root = first.path().canonicalize().unwrap();
    let read = Arc::new(READ.map(|name| root.join(name)).into());
    version.add_run(&UsedFiles { read, changed: Arc::new([root.join("state.json")].into()) });
    let stored = serde_json::from_value(serde_json::to_value(&version).unwrap()).unwrap();

    let (_second, current) = checkout(edit, variable);
    current.change_since(&stored)
}

fn after_writing(name: &str, text: &str) -> Option<Difference> {
    change(|root| write(&root.join(name), text), None)
}

#[test]
fn settings_lock_files_and_files_that_a_run_read_or_missed_are_compared() {
    for name in ["rules.txt", "local.txt", "dist/app.js", "uv.lock", "go.sum", "config/a.json", "appsettings.B.json"] {
        assert_eq!(after_writing(name, "new"), Some(Difference::File(name.to_owned())));
    }
    for name in ["notes.txt", "state.json", "gate.toml", "config/baseline.json"] {
        assert_eq!(after_writing(name, "new"), None);
    }
}

#[test]
fn a_checkout_may_lack_a_built_file_but_no_other() {
    assert_eq!(change(|root| fs::remove_file(root.join("dist/app.js")).unwrap(), None), None);
    assert!(change(|root| fs::remove_file(root.join("rules.txt")).unwrap(), None).is_some());
}

#[test]
fn only_the_variables_of_the_application_are_compared() {
    for name in ["QUEUE", "PREFETCH"] {
        assert_eq!(change(|_| {}, Some(name)), Some(Difference::Variable(name.to_owned())));
    }
    for name in ["TARGET", "MODE", "GITHUB_JOB", "UNRELATED"] {
        assert_eq!(change(|_| {}, Some(name)), None);
    }
}

#[test]
fn no_hash_depends_on_a_secret() {
    assert_eq!(change(|_| {}, Some("STRIPE_KEY")), None);
    assert_eq!(change(|_| {}, Some("LOGIN")), None);
    assert_eq!(after_writing("db_password", "two"), None);
    assert_eq!(after_writing("rules.txt", r#"{"password":"t w o","url":"pg://me:two@db","ack":true}"#), None);
    assert!(after_writing("rules.txt", r#"{"password":"one","url":"pg://me:one@db","ack":false}"#).is_some());
}

#[test]
fn a_version_that_was_stored_without_inputs_is_still_accepted() {
    let (_folder, current) = checkout(|_| {}, Some("QUEUE"));
    let stored = serde_json::json!({ "sources": current.sources, "programs": {} });
    assert_eq!(current.change_since(&serde_json::from_value(stored).unwrap()), None);
}
