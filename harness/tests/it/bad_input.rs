//! Input that is too large, too long or invisible gets a short error that names the cause.

use crate::workspace::Workspace;

const SCENARIO: &str = r#"version = 1
name = "s"
run.duration = "2s"
queues = [{ name = "q" }]
publishers = [{ name = "p", queue = "q", rate = 10 }]
cluster.nodes = 3
"#;

/// Returns the error of a command that must refuse its input, as one line.
fn refusal(files: &[(&str, &str)], args: &[&str]) -> String {
    let (code, text) = Workspace::new(files).spawn(args).unwrapped();
    assert!(matches!(code, 2 | 3), "exit code {code}: {text:.2000}");
    text
}

fn refusal_of_scenario(more: &str, file: &str) -> String {
    refusal(&[("s.toml", &format!("{SCENARIO}{more}\n")), ("file", file)], &["check", "s.toml"])
}

#[test]
fn an_error_quotes_only_a_short_part_of_a_long_line() {
    for long in ["x".repeat(100_000), "x ".repeat(50_000)] {
        let errors = [
            refusal_of_scenario(&format!("tags = {}", "[".repeat(100_000)), ""),
            refusal_of_scenario(&format!("\"{long}\" = 1"), ""),
            refusal_of_scenario(&format!("run.tick = \"{long}\""), ""),
            refusal_of_scenario(&format!("# {long}\nunknown = 1\n# {long}"), ""),
            refusal_of_scenario("cluster.rabbitmq-conf-file = \"file\"", &long),
            refusal_of_scenario("cluster.definitions = \"file\"", &format!("\"{long}\"")),
            refusal(&[("compose.yaml", &format!("? {long}\n: 1\n? {long}\n: 2\n"))], &["init"]),
            refusal(&[("h.jsonl", &format!("{{\"process\": 1, \"operation\": \"{long}\"}}"))], &["judge", "h.jsonl"]),
            refusal(&[("s.toml", SCENARIO)], &["run", "s.toml", "-E", &long]),
            refusal(&[("s.toml", SCENARIO)], &["run", "s.toml", "--seeds", &long]),
        ];
        for error in errors {
            assert!(error.len() < 10_000, "{} bytes: {error:.2000}", error.len());
        }
    }
}

#[test]
fn an_error_in_a_long_line_has_its_column_and_no_password() {
    let padding = " ".repeat(1000);
    let error = refusal_of_scenario(&format!("tags = [{padding}\"amqp://me:hunter2@host\", 1]"), "");
    assert!(error.contains("s.toml:7:1035"), "{error}");
    assert!(!error.contains("hunter2"), "{error}");
}

#[test]
fn an_error_names_an_invisible_character() {
    let service = "services:\n  a:\n    image: a\n";
    for (character, name) in [('\u{200b}', "U+200B"), ('\u{feff}', "U+FEFF"), ('\u{202e}', "U+202E")] {
        let errors = [
            refusal_of_scenario(&format!("tags ={character}[]"), ""),
            refusal_of_scenario(&format!("run.tick = \"1{character}ms\""), ""),
            refusal_of_scenario("cluster.rabbitmq-conf-file = \"file\"", &format!("a = 1\n{character}\n")),
            refusal_of_scenario("cluster.enabled-plugins-file = \"file\"", &format!("[a].{character}")),
            refusal_of_scenario("cluster.definitions = \"file\"", &format!("{{\"queues\":{character}[]}}")),
            refusal(&[("compose.yaml", &format!("{service}    command:{character}a\n"))], &["init"]),
            refusal(&[("compose.yaml", service), (".env", &format!("A=1\nB{character}=2\n"))], &["init"]),
            refusal(&[("h.jsonl", &format!("{{\"process\":{character}1}}"))], &["judge", "h.jsonl"]),
            refusal(&[("s.toml", SCENARIO)], &["run", "s.toml", "-E", &format!("tag(a) |{character}tag(b)")]),
            refusal(&[("s.toml", SCENARIO)], &["run", "s.toml", &format!("--seed=1{character}")]),
        ];
        for error in errors {
            assert!(error.contains(name), "{name}: {error}");
        }
    }
}

#[test]
fn a_list_that_is_too_long_is_refused_with_its_limit() {
    let steps = refusal_of_scenario(&format!("timeline.steps = [{}]", "{},".repeat(10_001)), "");
    assert!(steps.contains("`steps` has 10001 entries"), "{steps}");
    assert!(steps.contains("at most 10000"), "{steps}");

    let group = |number| format!("[[consumers]]\nname = \"c{number}\"\nqueue = \"q\"\ncount = 1000\n");
    let clients = refusal_of_scenario(&(0..21).map(group).collect::<String>(), "");
    assert!(clients.contains("too many clients"), "{clients}");
}

#[test]
fn a_count_on_the_command_line_is_refused_with_its_limit() {
    let error = refusal(&[("s.toml", SCENARIO)], &["run", "s.toml", "--jobs", "100000"]);
    assert!(error.contains("'--jobs <N>': write at most 1024"), "{error}");

    let error = refusal(&[("s.toml", SCENARIO)], &["run", "s.toml", "--partition", "slice:1/4000000000"]);
    assert!(error.contains("write at most 10000"), "{error}");
}

#[test]
fn no_name_in_a_history_becomes_a_command_or_markup() {
    let name = "a\n::error::b ##[error]c \u{1b}[2J <script>d";
    let operation = |operation, value, start| {
        let line = serde_json::json!({
            "process": name, "key": name, "operation": operation, "value": format!("{name}{value}"),
            "start": start, "end": start + 1, "outcome": "ok"
        });
        format!("{line}\n")
    };
    let workspace = Workspace::new(&[("h.jsonl", &(operation("write", 1, 1) + &operation("read", 2, 5)))]);

    for format in ["human", "json"] {
        let output = workspace.spawn(["judge", "h.jsonl", "--out", format, "--message-format", format]);
        assert_eq!(output.code, 100, "{}", output.err);
        assert!(!output.out.lines().any(|line| line.trim_start().starts_with("::")), "{}", output.out);
        assert!(!output.out.contains("##["), "{}", output.out);
        assert!(!output.out.contains('\u{1b}'), "{}", output.out);
        assert!(!workspace.read(&format!("{format}/report.html")).contains("<script>d"));
    }
}
