//! Runs that outgrow a limit of the address space, in the real program.

use std::process::Command;

use serde_json::Value;

use crate::workspace::Workspace;

fn scenario(name: &str, load: &str) -> String {
    format!(
        "version = 1\nname = \"{name}\"\ncluster.nodes = 3\nrun.duration = \"2s\"\nqueues = [{{ name = \"q\" }}]\n\
         publishers = [{{ name = \"p\", queue = \"q\", {load} }}]\nconsumers = [{{ name = \"c\", queue = \"q\" }}]\n"
    )
}

/// Runs the program with 2 GiB of address space. Returns its exit code and its standard error.
fn run_limited(workspace: &Workspace, args: &str) -> (Option<i32>, String) {
    let mut command = Command::new("sh");
    command.args(["-c", &format!("ulimit -v 2097152 && exec \"$0\" {args}"), env!("CARGO_BIN_EXE_ferret")]);
    let output = command.envs(workspace.image_settings()).current_dir(workspace.path("")).output().unwrap();
    (output.status.code(), String::from_utf8(output.stderr).unwrap())
}

fn record(workspace: &Workspace, folder: &str) -> Value {
    serde_json::from_str(&workspace.read(&format!("{folder}/seed-1/run.json"))).unwrap()
}

#[test]
#[ignore = "second tier: fills 2 GiB of memory"]
fn a_run_that_outgrows_its_memory_is_incomplete_and_the_others_keep_their_results() {
    // The first load grows over many ticks. The second one needs 16 GiB in its first tick.
    for load in ["rate = 100, count = 10, body = \"16MiB\"", "rate = 1000, count = 1000, body = \"16MiB\""] {
        let small = scenario("small", "rate = 10");
        let workspace = Workspace::new(&[("huge.toml", &scenario("huge", load)), ("small.toml", &small)]);
        assert_eq!(workspace.spawn(["run", "small.toml", "--out", "alone"]).code, 0);

        let (code, error) = run_limited(&workspace, "run huge.toml small.toml --jobs 2 --out out");
        assert_eq!(code, Some(5), "{error}");
        assert!(error.contains("out of memory: `ulimit -v` allows 2,048 MiB"), "{error}");
        assert_eq!(record(&workspace, "out/huge")["verdict"], "incomplete");
        assert!(workspace.read("out/junit.xml").contains("ran out of memory"));

        let beside_huge = record(&workspace, "out/small");
        assert_eq!(beside_huge["verdict"], "pass");
        assert_eq!(beside_huge["trace_hash"], record(&workspace, "alone/small")["trace_hash"]);
    }
}

#[test]
#[ignore = "second tier: fills 2 GiB of memory"]
fn an_endless_history_ends_with_a_message() {
    let (code, error) = run_limited(&Workspace::new(&[]), "judge /dev/zero --out out");
    assert_eq!(code, Some(5), "{error}");
    assert!(error.contains("out of memory"), "{error}");
}
