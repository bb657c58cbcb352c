//! Puts files of a user where a command with `--out` writes, and checks that none is changed or lost.

use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    time::Duration,
};

use ferret_reports::Verdict;
use rand::{RngExt, SeedableRng, seq::IndexedRandom};
use rand_pcg::Pcg64;

use crate::{
    cli::{FakeSimulator, named},
    exit,
    style::files,
    workspace::{CommandOutput, Workspace},
};

const RECORD: &str = "out/written-by-ferret.jsonl";

/// Each command writes into the folder `out`, with the fake simulator.
const QUICK_COMMANDS: &[&str] = &[
    "run @a.toml --swarm --shrink --shrink-budget 1ms --jobs 1 --out @out",
    "run @a.toml --broker rabbitmq --out @out",
    "gate @gate.toml --keep all --out @out",
    "gate @gate.toml --from @whole --out @out",
    "merge @part-1 @part-2 --out @out",
    "judge @history.jsonl --out @out",
    "shrink @a.toml --seed 2 --budget 1ms --jobs 1 --out @out/small.toml",
    "export @a.toml --format events --out @out/events.jsonl",
    "init @Procfile --host --out @out/ferret.toml",
    "demo --budget 1ms --out @out",
];

/// These start real processes.
const SLOW_COMMANDS: &[&str] = &[
    "live short.toml --out out",
    "load --for 100ms --rate 100 --out out",
    "explore shop.toml --virtual --jobs 1 --out out",
];

/// Names beside those that the command itself writes.
const OTHER_NAMES: &[&str] = &[
    "notes.txt",
    ".ferret.lock",
    "written-by-ferret.jsonl",
    "report.html",
    "gate.json",
    "load.json",
    "advice/definitions.json",
    "first/seed-1/notes.txt",
    "first/seed-1/nodes/n1.log",
    "first/seed-1/nodes/n1/notes.txt",
    "first/seed-7/run.json",
];

fn workspace() -> Workspace {
    let shop = "version = 1\nname = 'first'\ncluster.nodes = 1\nrun.duration = '1s'\n\
                processes = [{ name = 'a', command = ['true'] }]";
    let short = named("first").replace("10s", "1s").replace("nodes = 3", "nodes = 1");
    let workspace = Workspace::new(&[
        ("a.toml", &named("first")),
        ("short.toml", &(short + "consumers = [{ name = 'con', queue = 'orders' }]")),
        ("shop.toml", shop),
        ("gate.toml", "version = 1\nname = 'g'\nscenarios = ['a.toml']"),
        (
            "history.jsonl",
            r#"{"process":0,"kind":"queue","operation":"enqueue","value":5,"start":0,"end":1,"outcome":"ok"}"#,
        ),
        ("Procfile", "worker: python3 worker.py"),
    ]);
    for line in [
        "run @a.toml --partition slice:1/2 --out @part-1",
        "run @a.toml --partition slice:2/2 --out @part-2",
        "merge @part-1 @part-2 --out @whole",
    ] {
        assert_eq!(workspace.ferret_line(line, &FakeSimulator::default()).code, exit::PASS);
    }
    workspace
}

/// Returns the command's output, and whether it has simulated a run.
fn execute(workspace: &Workspace, command: &str) -> (CommandOutput, bool) {
    if SLOW_COMMANDS.contains(&command) {
        return (workspace.spawn(command.split(' ')), false);
    }
    let simulator = FakeSimulator { bad: Some((2, Verdict::Violated)), draws: true, ..FakeSimulator::default() };
    let output = workspace.ferret_line(command, &simulator);
    (output, !simulator.ran.into_inner().unwrap().is_empty())
}

/// Returns the content of each file below `path`, and the target of each link.
fn contents(path: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    if let Ok(target) = fs::read_link(path) {
        return [(path.to_owned(), target.into_os_string().into_encoded_bytes())].into();
    }
    match fs::read_dir(path) {
        Ok(entries) => entries.flat_map(|entry| contents(&entry.unwrap().path())).collect(),
        Err(_) => fs::read(path).map(|bytes| (path.to_owned(), bytes)).into_iter().collect(),
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Change {
    Replace,
    Edit,
    LinkToFile,
    Folder,
    /// Moves the file's folder to another disk, and leaves a link.
    Archive,
}

/// Changes `file` as a user might, and returns what the user owns afterwards.
fn apply(change: Change, file: &Path, elsewhere: &Path) -> Vec<PathBuf> {
    let folder = file.parent().unwrap();
    fs::create_dir_all(folder).unwrap();
    let old = fs::read(file).unwrap_or_default();
    match change {
        Change::Replace => fs::write(file, "mine").unwrap(),
        Change::Edit => fs::write(file, [&old[..], b"# my note\n"].concat()).unwrap(),
        Change::LinkToFile => {
            let _ = fs::remove_file(file);
            fs::write(elsewhere, "mine").unwrap();
            symlink(elsewhere, file).unwrap();
        }
        Change::Folder => {
            let _ = fs::remove_file(file);
            fs::create_dir(file).unwrap();
            fs::write(file.join("notes.txt"), "mine").unwrap();
            // `init --out FOLDER` adds its files to that folder.
            return vec![file.join("notes.txt")];
        }
        // The link would be the output folder itself, which the user has named.
        Change::Archive if folder.ends_with("out") => return Vec::new(),
        Change::Archive => {
            fs::rename(folder, elsewhere).unwrap();
            symlink(elsewhere, folder).unwrap();
            return vec![folder.to_owned(), elsewhere.to_owned()];
        }
    }
    vec![file.to_owned(), elsewhere.to_owned()]
}

fn check_user_files_survive(command: &str, rounds: u64) {
    let workspace = workspace();
    let out = workspace.path("out");

    let (first, _) = execute(&workspace, command);
    assert_ne!(first.code, exit::USAGE, "{command}: {}", first.err);
    let results = contents(&out);
    assert!(!results.is_empty(), "{command}: {}", first.err);
    let own_names: Vec<PathBuf> = results.keys().cloned().collect();
    let other_names: Vec<PathBuf> = OTHER_NAMES.iter().map(|name| out.join(name)).collect();

    for seed in 0..rounds {
        let mut random = Pcg64::seed_from_u64(seed);
        let mut changes = vec![Change::Replace, Change::Edit, Change::LinkToFile, Change::Folder, Change::Archive];

        // The folder is new, has the results of this release, or has those of an earlier one, which has no record.
        fs::remove_dir_all(&out).unwrap();
        fs::create_dir(&out).unwrap();
        if seed % 3 != 0 {
            for (file, bytes) in &results {
                fs::create_dir_all(file.parent().unwrap()).unwrap();
                fs::write(file, bytes).unwrap();
            }
        }
        if seed % 3 == 2 && fs::remove_file(workspace.path(RECORD)).is_ok() {
            changes.retain(|change| *change != Change::Edit);
        }

        let names = if random.random_bool(0.6) { &own_names } else { &other_names };
        let file = names.choose(&mut random).unwrap();
        let change = *changes.choose(&mut random).unwrap();
        let owned = apply(change, file, &workspace.path(&format!("elsewhere-{seed}")));
        let user_files = || Vec::from_iter(owned.iter().map(|path| contents(path)));
        let before = user_files();

        let (output, has_simulated) = execute(&workspace, command);
        let case = format!("{command}, seed {seed}, {change:?} of {}: {}", file.display(), output.err);
        assert!(user_files() == before, "{case}");
        if output.code != first.code {
            assert_eq!(output.code, exit::USAGE, "{case}");
            assert!(!has_simulated, "the refusal comes before the work: {case}");
        }
    }
}

#[test]
fn no_command_changes_a_file_of_the_user() {
    QUICK_COMMANDS.iter().for_each(|command| check_user_files_survive(command, 12));
}

#[test]
#[ignore = "second tier: sweeps seeds"]
fn no_command_changes_a_file_of_the_user_with_many_seeds() {
    QUICK_COMMANDS.iter().for_each(|command| check_user_files_survive(command, 150));
}

#[test]
#[ignore = "second tier: real processes"]
fn no_command_with_real_processes_changes_a_file_of_the_user() {
    SLOW_COMMANDS.iter().for_each(|command| check_user_files_survive(command, 18));
}

#[test]
#[ignore = "second tier: real processes"]
fn a_live_run_replaces_its_earlier_logs_and_avoids_a_folder_of_the_user() {
    let workspace = workspace();
    let live = || assert_eq!(execute(&workspace, SLOW_COMMANDS[0]).0.code, exit::PASS);
    live();
    live();
    assert!(!workspace.path("out/first/seed-1/nodes-2").exists());

    workspace.write("out/first/seed-1/nodes/n1/notes.txt", "mine");
    live();
    assert_eq!(workspace.read("out/first/seed-1/nodes/n1/notes.txt"), "mine");
    assert!(workspace.path("out/first/seed-1/nodes-2/n1.log").exists());
}

#[test]
fn every_command_with_out_is_tested() {
    // There is a manual page for each command and subcommand that clap knows.
    let workspace = Workspace::new(&[]);
    assert_eq!(workspace.ferret_line("man @pages", &FakeSimulator::default()).code, exit::PASS);
    let mut with_out = Vec::new();
    for (file, page) in contents(&workspace.path("pages")) {
        if String::from_utf8(page).unwrap().contains(r"\fB\-\-out\fR") {
            with_out.push(file.file_stem().unwrap().to_str().unwrap().replace("ferret-", ""));
        }
    }

    let all = QUICK_COMMANDS.iter().chain(SLOW_COMMANDS);
    let mut tested: Vec<&str> = all.map(|command| command.split(' ').next().unwrap()).collect();
    tested.sort_unstable();
    tested.dedup();
    assert_eq!(with_out, tested);
}

#[test]
fn a_command_reuses_its_own_output_also_from_an_earlier_release() {
    // These two never replace anything.
    for command in QUICK_COMMANDS.iter().filter(|command| !command.starts_with("demo") && !command.starts_with("init"))
    {
        let workspace = workspace();
        let (first, _) = execute(&workspace, command);
        assert!(!contents(&workspace.path("out")).is_empty(), "{command}: {}", first.err);
        let (second, _) = execute(&workspace, command);
        assert_eq!(second.code, first.code, "{command}: {}", second.err);

        let _ = fs::remove_file(workspace.path(RECORD));
        let (third, _) = execute(&workspace, command);
        assert_eq!(third.code, first.code, "{command}: {}", third.err);
    }
}

#[test]
fn copies_and_later_edits_in_the_folder_of_an_earlier_release_are_kept() {
    let workspace = workspace();
    let run = |line| workspace.ferret_line(line, &FakeSimulator { draws: true, ..FakeSimulator::default() });
    run("run @a.toml --swarm --out @out");
    fs::remove_file(workspace.path(RECORD)).unwrap();
    workspace.write("out/saved/seed-1/run.json", &workspace.read("out/first/seed-1/run.json"));
    let edited = fs::File::options().append(true).open(workspace.path("out/first/seed-1/drawn.toml")).unwrap();
    edited.set_modified(edited.metadata().unwrap().modified().unwrap() + Duration::from_secs(600)).unwrap();

    workspace.write("b.toml", &named("second"));
    assert_eq!(run("run @b.toml --out @out").code, exit::PASS);
    assert!(workspace.path("out/saved/seed-1/run.json").exists());
    assert!(workspace.path("out/first/seed-1/drawn.toml").exists());
    assert!(!workspace.path("out/first/seed-2").exists());
}

#[test]
fn no_name_of_a_scenario_collides_with_a_result_or_with_another_name() {
    let names = ["report.html", "Sweep.json", "advice", "written-by-ferret.jsonl", "shop", "SHOP"];
    let workspace = Workspace::new(&[("gate.toml", "version = 1\nname = 'g'\nscenarios = ['s']")]);
    for (number, name) in names.iter().enumerate() {
        workspace.write(&format!("s/{number}.toml"), &named(name));
    }

    for line in [
        "run @s --partition slice:1/2 --out @1",
        "run @s --partition slice:2/2 --out @2",
        "merge @1 @2 --out @whole",
        "gate @gate.toml --from @whole --out @out",
    ] {
        let output = workspace.ferret_line(line, &FakeSimulator::default());
        assert_eq!(output.code, exit::PASS, "{line}: {}", output.err);
    }
    for folder in ["report.html~1", "Sweep.json~1", "advice~1", "shop", "SHOP~2"] {
        assert!(workspace.path(&format!("out/{folder}/seed-2/run.json")).exists(), "{folder}");
    }
}

#[test]
fn an_export_replaces_an_earlier_one_in_any_format() {
    let workspace = workspace();
    for format in ["pcap", "perfetto", "openmetrics", "events", "report", "history"] {
        let line = format!("export @a.toml --format {format} --out @file");
        let output = workspace.ferret_line(&line, &FakeSimulator::default());
        assert_eq!(output.code, exit::PASS, "{format}: {}", output.err);
        assert_eq!(output.err.contains("in place of an earlier export"), format != "pcap", "{format}");
    }
}

#[test]
fn only_one_module_of_the_command_line_writes_files() {
    let exceptions = [
        // It creates only new files, and both of them or neither.
        "commands/init.rs",
        // These use temporary folders, Ferret's copies of RabbitMQ, and /proc.
        "commands/doctor",
        "commands/bench",
        "commands/hunt/bugs.rs",
        // A test, which updates the manual.
        "reference_page.rs",
    ];
    let calls = "fs::write fs::copy fs::rename fs::remove_ fs::create_dir fs::hard_link symlink( File::create \
                 File::options OpenOptions tempfile:: make_folder";

    let mut checked = 0;
    for (path, text) in files("rs") {
        let Ok(path) = path.strip_prefix("harness/cli/src") else { continue };
        if path.with_extension("").starts_with("files/writing") || exceptions.iter().any(|it| path.starts_with(it)) {
            continue;
        }
        let code = text
            .split("#[cfg(test)]\nmod tests {")
            .next()
            .unwrap()
            .replace("is_symlink(", "")
            .replace("NamedFile::", "");
        let found = calls.split(' ').find(|call| code.contains(call));
        assert_eq!(found, None, "{} must write through `files::writing`", path.display());
        checked += 1;
    }
    assert!(checked > 100, "too few source files found: {checked}");
}
