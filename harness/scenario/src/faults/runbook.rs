//! The step that runs one line of a runbook with RabbitMQ's own tools.

use std::{sync::LazyLock, time::Duration};

use fancy_regex::{Captures, Regex};
use ferret_record::FaultKind;
use schemars::JsonSchema;
use serde::Deserialize;
use warren_platform::NodeId;

use super::{Capability, DEFAULTS, Fault};
use crate::{
    Action, Scenario, Target,
    application::MASK,
    text::toml_writer::string,
    values::{DurationText, Field, Name, Names, TargetText},
    write::{quoted, time},
};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

/// A line for `sh`, and the ending that the scenario expects of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunbookLine {
    pub command: String,
    pub timeout: Duration,
    pub expect: Ending,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    Success,
    Failure,
    Timeout,
    Any,
}

impl Ending {
    const ALL: [Self; 4] = [Self::Success, Self::Failure, Self::Timeout, Self::Any];

    pub fn name(self) -> &'static str {
        match self {
            Self::Success => "success",
            Self::Failure => "failure",
            Self::Timeout => "timeout",
            Self::Any => "any",
        }
    }

    /// `exit_code` is `None` for a command that was still running at its timeout.
    pub fn allows(self, exit_code: Option<i32>) -> bool {
        match self {
            Self::Success => exit_code == Some(0),
            Self::Failure => exit_code.is_some_and(|code| code != 0),
            Self::Timeout => exit_code.is_none(),
            Self::Any => true,
        }
    }
}

impl Names for Ending {
    const WHAT: &'static str = "ending of a command";

    fn all() -> Vec<&'static str> {
        Self::ALL.map(Self::name).into()
    }
}

pub(crate) const RUNBOOK: Fault = Fault {
    kind: FaultKind::Runbook,
    examples: &[(
        "an operator runs a line with RabbitMQ's tools, such as `rabbitmqctl` or `rabbitmq-upgrade`",
        r#"{ at = "5s", runbook = { node = "n2", command = "rabbitmq-upgrade await_online_quorum_plus_one" } }"#,
    )],
    notes: "A command that fails or hangs violates `runbook`, unless the step has `expect`. See \
            [runbooks](../guides/operations.md#runbooks).",
    needs: Some(Capability::Runbook),
    accepts_for: false,
    may_stop_node: true,
    hit_label: ("ran", "command"),
    no_effect: "only RabbitMQ in virtual time has these tools",
    parse: |checker, step| {
        let table = step.runbook.value()?;
        let node = match &table.node.0 {
            Some(at) => checker.one_node(at),
            None => Some(Target::Node(NodeId(1))),
        };
        let timeout = checker.positive_duration(&table.timeout, Some(DEFAULT_TIMEOUT));
        let expect = Ending::ALL.into_iter().find(|ending| table.expect.name() == Some(ending.name()));

        let command = table.command.0.as_ref()?;
        if command.value.trim().is_empty() || command.value.contains('\0') {
            let help = Some("write a line such as \"rabbitmqctl cluster_status\"".to_owned());
            checker.problems.add(&command.span, "invalid command", "it is empty, or has a zero byte", help);
        }
        let line = RunbookLine {
            command: command.value.clone(),
            timeout: timeout?,
            expect: expect.unwrap_or(Ending::Success),
        };
        Some(Action::Runbook { node: vec![node?], line })
    },
    write: |action, _| {
        let Action::Runbook { node, line } = action else { unreachable!() };
        let mut table = format!("{{ node = {node}, command = {}", string(&line.command));
        if line.timeout != DEFAULT_TIMEOUT {
            table += &format!(", timeout = {}", time(line.timeout));
        }
        if line.expect != Ending::Success {
            table += &format!(", expect = {}", quoted(line.expect.name()));
        }
        table + " }"
    },
    describe: |action, _| {
        let Action::Runbook { node, line } = action else { unreachable!() };
        format!("run `{}` on {node}", mask_passwords(line.command.trim()).replace('\n', "; "))
    },
    ..DEFAULTS
};

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["command"]))]
pub(crate) struct RunbookTable {
    /// A line for `sh`. The tools of the node's present version are in its `PATH`. Nodes are named `n1@localhost`, ….
    #[schemars(extend("examples" = ["rabbitmqctl enable_feature_flag all"]))]
    command: Field<String>,
    /// The node on whose machine it runs. The target must select a single node. Default n1.
    node: Field<TargetText>,
    /// How long it may run. Default 60s.
    timeout: Field<DurationText>,
    /// How it must end. Default success.
    expect: Field<Name<Ending>>,
}

impl Scenario {
    pub fn has_runbook(&self) -> bool {
        self.steps.iter().any(|step| matches!(step.action, Action::Runbook { .. }))
    }

    /// Returns whether a line gives a shovel the URL of another machine. The nodes are `localhost` to themselves.
    pub fn has_shovel_to_other_host(&self) -> bool {
        static REMOTE_URL: LazyLock<Regex> = LazyLock::new(|| {
            let pattern = r#"-uri\W{1,8}amqps?://(?:[^\s@/"']*@)?+(?!localhost\b|127\.0\.0\.1\b)[\w\[]"#;
            Regex::new(pattern).expect("the pattern is valid")
        });
        self.steps.iter().any(|step| match &step.action {
            Action::Runbook { line, .. } => REMOTE_URL.is_match(&line.command).unwrap_or(false),
            _ => false,
        })
    }

    /// Masks the passwords of runbook lines in `text`, which is this scenario's or a copy of it.
    pub fn without_runbook_passwords(&self, text: &str) -> String {
        if self.has_runbook() { mask_passwords(text) } else { text.to_owned() }
    }
}

/// Masks the password in each URL, and in each command of `rabbitmqctl` that takes one. `text` can be TOML.
pub fn mask_passwords(text: &str) -> String {
    static BEFORE_PASSWORD: LazyLock<Regex> = LazyLock::new(|| {
        const WORD: &str = r#"(?:'[^'\n]*'|\\"[^"\n]*\\"|"[^"\n]*"|[^\s"';&|\\]+)"#;
        const OPTIONS: &str = r"(?:[ \t]+(?:(?:-n|--node|-t|--timeout)[ \t]+\S+|-[\w=@.-]+))*+[ \t]+";
        let with_user = format!("(?:add_user|change_password|authenticate_user){OPTIONS}{WORD}{OPTIONS}");
        let pattern = format!(r#"({with_user}|hash_password{OPTIONS}){WORD}|(://[^\s:/@"']+:)[^\s@/"']+(?=@)"#);
        Regex::new(&pattern).expect("the pattern is valid")
    });
    let mask =
        |found: &Captures<'_, str>| format!("{}{MASK}", found.get(1).or(found.get(2)).map_or("", |it| it.as_str()));
    BEFORE_PASSWORD.replace_all(text, mask).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_shovel_with_another_host_needs_a_second_cluster() {
        let needs_one = |url: &str| {
            let text = format!(
                "version = 1\nname = 's'\nrun.duration = '2s'\ncluster.nodes = 1\n\
                 timeline.steps = [{{ at = '1s', runbook.command = 'set_parameter {{\"dest-uri\": \"{url}\"}}' }}]"
            );
            Scenario::parse_for_application("s.toml", &text).expect("it is valid").has_shovel_to_other_host()
        };
        assert!(needs_one("amqp://green.example/shop"));
        assert!(needs_one("amqps://user:secret@green"));
        assert!(!needs_one("amqp://"));
        assert!(!needs_one("amqp:///shop"));
        assert!(!needs_one("amqp://guest:guest@localhost:5672"));
    }

    #[test]
    fn passwords_are_masked_in_a_line_and_in_its_toml() {
        for line in [
            "rabbitmqctl add_user shop sesame && echo done",
            "rabbitmqctl change_password -n n2@localhost 'the shop' \"open sesame\"",
            "rabbitmqctl authenticate_user shop --quiet 'open sesame'",
            "rabbitmqctl hash_password sesame",
            r#"rabbitmqctl set_parameter shovel s '{"src-uri": "amqp://shop:sesame@old"}'"#,
        ] {
            assert!(!mask_passwords(line).contains("sesame"), "{line}");

            let masked = mask_passwords(&format!("command = {}", quoted(line)));
            assert!(masked.parse::<toml::Table>().is_ok() && !masked.contains("sesame"), "{masked}");
        }

        let without_password = r#"{ command = "rabbitmqctl add_user shop", node = "n1" } # amqp://n1:5672/a@b"#;
        assert_eq!(mask_passwords(without_password), without_password);
    }
}
