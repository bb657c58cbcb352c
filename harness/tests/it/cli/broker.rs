//! `--broker` for simulated runs. The fake simulator has RabbitMQ 4.2.5 installed.

use ferret_reports::Verdict;

use super::{FakeSimulator, named};
use crate::workspace::Workspace;

const ON_RABBITMQ: &str = "RabbitMQ 4.2.5, in virtual time";

fn with_scenario(more: &str) -> Workspace {
    Workspace::new(&[("s.toml", &(named("s") + more))])
}

fn failing(seed: u64) -> FakeSimulator {
    FakeSimulator { bad: Some((seed, Verdict::Violated)), ..FakeSimulator::default() }
}

#[test]
fn every_report_names_the_broker_and_the_logs_of_the_nodes_are_kept() {
    let workspace = with_scenario("");
    let run = workspace.ferret_line("run @s.toml --broker rabbitmq --seed 1 --out @out", &failing(1));
    assert_eq!(run.code, 100, "{}", run.err);
    assert!(run.err.contains("booting RabbitMQ 4.2.5"), "{}", run.err);
    assert!(run.out.contains(ON_RABBITMQ) && run.out.contains("--seed 1 --broker rabbitmq"), "{}", run.out);
    for file in ["out/report.html", "out/junit.xml", "out/summary.md"] {
        assert!(workspace.read(file).contains(ON_RABBITMQ), "{file}");
    }
    assert!(workspace.read("out/s/seed-1/run.json").contains(r#""broker_version": "4.2.5""#));
    let log = "14.205000000 [ERROR] process <0.1.0> crashed\n\t  reason: </script>\n";
    assert_eq!(workspace.read("out/s/seed-1/nodes/n1.log"), log);
    let page = workspace.read("out/report.html");
    assert!(page.contains("process &lt;0.1.0&gt; crashed") && !page.contains("reason: </script>"));

    let explained = workspace.ferret_line("explain @out", &FakeSimulator::default()).out;
    assert!(explained.contains("ERROR process <0.1.0> crashed reason: </script>"), "{explained}");

    assert_eq!(workspace.ferret_line("run @s.toml --seed 2 --out @out", &FakeSimulator::default()).code, 0);
    assert!(!workspace.path("out/s/seed-1").exists());
}

#[test]
fn a_merge_keeps_the_logs_of_the_nodes() {
    let workspace = with_scenario("");
    let fake = FakeSimulator::default();
    for part in 1..=2 {
        workspace
            .ferret_line(&format!("run @s.toml --broker rabbitmq --partition slice:{part}/2 --out @{part}"), &fake);
    }
    assert_eq!(workspace.ferret_line("merge @1 @2 --out @whole", &fake).code, 0);
    assert!(workspace.read("whole/s/seed-2/nodes/n1.log").contains("crashed"));
}

#[test]
fn unsupported_settings_steps_limits_and_bugs_are_refused_before_any_run() {
    let back_up = "timeline.steps = [{ at = '1s', back-up.node = 'n1' }]";
    for (more, command, code, reason) in [
        (back_up, "run @s.toml --out @out", 2, "s.toml:7: back-up (in virtual time"),
        (back_up, "shrink @s.toml --out @r.toml", 2, "back-up"),
        (back_up, "check @s.toml", 3, "back-up"),
        ("expect.thresholds.'disk.max' = '< 1MiB'", "run @s.toml --out @out", 2, "disk.max"),
        ("sabotage = 'forget-vote'", "run @s.toml --out @out", 3, "`sabotage` does not work"),
        ("", "run @s.toml --sabotage forget-vote --out @out", 2, "only `skip-sync`"),
        ("", "hunt @s.toml --only forget-vote", 2, "only `skip-sync`"),
    ] {
        let fake = FakeSimulator::default();
        let refused = with_scenario(more).ferret_line(&format!("{command} --broker rabbitmq"), &fake);
        assert!(refused.code == code && refused.err.contains(reason), "{command}: {}", refused.err);
        assert!(fake.ran.lock().expect("the mutex is not poisoned").is_empty());
    }
    let line = "run @s.toml --broker rabbitmq --swarm --out @out";
    assert_eq!(
        with_scenario(back_up).ferret_line(line, &FakeSimulator::default()).code,
        0,
        "a swarm replaces the steps"
    );
}

#[test]
fn a_reproducer_has_its_version_and_runs_on_another_only_with_the_flag() {
    let workspace = with_scenario("");
    let shrunk = workspace.ferret_line("shrink @s.toml --broker rabbitmq --out @r.toml", &failing(1));
    assert_eq!(shrunk.code, 100, "{}", shrunk.err);
    assert!(workspace.ferret_line("replay @r.toml", &failing(1)).out.contains("reproduced to the byte"));

    let text = workspace.read("r.toml").replace("broker-version = \"4.2.5\"", "broker-version = \"4.1.3\"");
    let without_hash: String = text.split_inclusive('\n').filter(|line| !line.starts_with("text-hash")).collect();
    workspace.write("r.toml", &without_hash);
    let refused = workspace.ferret_line("replay @r.toml", &FakeSimulator::default());
    assert!(refused.code == 2 && refused.err.contains("is for RabbitMQ 4.1.3, but 4.2.5"), "{}", refused.err);
    let fixed = workspace.ferret_line("replay @r.toml --broker rabbitmq", &FakeSimulator::default());
    assert!(fixed.code == 0 && fixed.out.contains("but this run is on RabbitMQ 4.2.5"), "{}", fixed.out);
}

#[test]
fn a_pass_on_the_same_version_of_rabbitmq_proves_no_fix() {
    for (broker, code) in [("rabbitmq", 104), ("warren", 0)] {
        let workspace = with_scenario("");
        workspace.ferret_line(&format!("shrink @s.toml --broker {broker} --out @r.toml"), &failing(1));
        let of_other_build = workspace.read("r.toml").replace("build = \"", "build = \"other");
        workspace.write("r.toml", &of_other_build.replace("text-hash = ", "# text-hash = "));
        let replayed = workspace.ferret_line("replay @r.toml", &FakeSimulator::default());
        assert_eq!(replayed.code, code, "{}{}", replayed.out, replayed.err);
    }
}

#[test]
fn a_hunt_leaves_out_a_scenario_for_rabbitmq_and_keeps_the_bugs_of_warren() {
    let on_rabbitmq = named("r").replace("nodes = 3", "nodes = 3, broker = 'rabbitmq'");
    assert!(on_rabbitmq.contains("rabbitmq"), "{on_rabbitmq}");
    let workspace = Workspace::new(&[("s.toml", &named("s")), ("r.toml", &on_rabbitmq)]);
    let hunted = workspace.ferret_line("hunt @s.toml @r.toml --seeds 1", &FakeSimulator::default());
    assert!(hunted.err.contains("r is left out") && hunted.out.contains("forget-vote"), "{}{}", hunted.out, hunted.err);
}

#[test]
fn failing_seeds_are_stored_for_each_broker() {
    let workspace = with_scenario("");
    workspace.ferret_line("run @s.toml --broker rabbitmq --seed 9 --save-failures --out @out", &failing(9));
    for (broker, seeds) in [("rabbitmq", &[9, 1, 2][..]), ("warren", &[1, 2])] {
        let fake = FakeSimulator::default();
        workspace.ferret_line(&format!("run @s.toml --broker {broker} --jobs 1 --out @out"), &fake);
        assert_eq!(*fake.ran.lock().expect("the mutex is not poisoned"), seeds, "{broker}");
    }
    assert_eq!(workspace.ferret_line("check @.", &FakeSimulator::default()).code, 0, "the seeds have their scenario");
}

#[test]
fn a_baseline_applies_only_to_its_broker() {
    let workspace = with_scenario("");
    workspace.write("gate.toml", "version = 1\nname = 'g'\nscenarios = ['s.toml']\nbaseline.file = 'base.json'");
    let fake = FakeSimulator::default();
    workspace.ferret_line("run @s.toml --broker rabbitmq --out @out", &fake);
    assert_eq!(workspace.ferret_line("baseline save @out @base.json", &fake).code, 0);
    assert_eq!(workspace.ferret_line("gate @gate.toml --broker rabbitmq --out @out", &fake).code, 0);
    assert_eq!(workspace.ferret_line("gate @gate.toml --compare-edited --out @out", &fake).code, 104);
}
