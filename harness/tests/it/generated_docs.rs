//! Generates reference pages from the fault descriptors, the backends' capabilities and the scenario schema.
//!
//! The tests fail if a page is out of date. With `UPDATE_DOCS=1` they rewrite it.

use std::{collections::BTreeMap, env, fs, path::Path};

use ferret_engine::Support;
use ferret_live::{Broker, Commands, Program};
use ferret_record::ExcuseKind;
use ferret_scenario::{
    Scenario, SwarmKind, TRIGGER_EVENTS,
    application::{LinkFault, ProcessFault},
    faults::{Capability, Fault, GROUPS, Overlap},
};
use serde_json::Value;

const UPDATE: &str = "UPDATE_DOCS=1 cargo test -p ferret --test it generated_docs";

const FAULTS_INTRO: &str = r#"A scenario's *timeline* injects faults during the [load phase](../guides/scenarios.md#phases-of-a-run).
`ferret faults` prints more examples.

## The timeline

Each *step* has one fault, and [keys for its start and duration](scenario-keys.md#timelinesteps).

```toml
[timeline]
steps = [
  { at = "2s..4s", partition = { isolate = "leader:orders" }, for = "4s" },
  { when = "leader-changed:orders", delay = "200ms", pause = { node = "leader:orders" }, for = "1s" },
  { at = "10s", every = "3s", count = 2, kill = { node = "any" }, for = "1s" },
]
```

A [trigger](#triggers) starts the step. `when` waits for the first such event of the load, and `after` counts
the messages of all clients and queues. With an application, `before` and `after` can also name a
[protocol event or a request between processes](../guides/service-faults.md).

Most faults of nodes accept one [target](#targets) or a list. Targets are resolved when the step starts. If
the queue has no leader then, the step waits up to 10 s. In `add-member`, `spare` means the next unused spare.

### Steps without effect

A step that has no effect, or whose trigger never fires, fails the run with exit code 104. An effect is something that
the cluster can detect, such as a dropped packet, a clock error of at least 1 ms, or free disk space near its limit.

A step of several parts fails the run in the same way if it does not finish: a `rolling-restart` that does not reach all
of its nodes, or a step with `every` that does not reach its `count`. `may-miss = true` allows both for one step.
`effective-faults` under `[expect]` sets a minimum over all steps. A run without any messages also fails.

A step with `for` has its whole length, even past `duration`, unless it has `may-miss`. The end of the load ends every other fault.

## Backends

| backend | command |
|---|---|
| simulated Warren | `ferret run` |
| simulated RabbitMQ | `ferret run --broker rabbitmq` |
| live Warren | `ferret live` |
| live RabbitMQ | `ferret live --broker rabbitmq` |
| existing cluster | `ferret live --broker amqp://HOST1,amqp://HOST2,amqp://HOST3` |

Ferret refuses an unsupported step with the reason, before it starts anything. `ferret live --skip-impossible` leaves
such steps out. The table uses two conditions:

- *with commands*: you must supply shell commands that control the nodes, such as `--kill 'docker kill rabbit$NODE'`.
- *built-in clients*: not available when [your application](../guides/services.md) replaces the scenario's clients.
"#;

const LINKS_INTRO: &str = "
## Between two processes

These faults act on the connections to a database, a cache or another service. They can be
[aimed at one request](../guides/service-faults.md).

";

const APPLICATION_INTRO: &str = "
## Faults of the application

These faults target one of the scenario's [processes](../guides/services.md#processes). `process` names a group, or one
process of it such as `billing-2`. A fault that does not also apply to nodes or built-in clients can omit `process`. It
then targets the whole application, including a command after `--`.

After `kill`, `power-loss` or `stop` with `for`, the process is started when the step ends. Without `for`, its `restart`
policy applies. After `deploy`, the new process is called `billing-new`. It has its own `FERRET_PORT`, which checks get
and running clients do not. In virtual time, it takes over the old address. In a live run, TCP keep-alive does not detect
`forget`.

";

const KEYS_INTRO: &str = r#"This page lists every key of a scenario file, except the [faults](faults.md). `ferret schema` prints the same keys as a JSON schema for editors.

## Value types

| type | syntax |
|---|---|
| strings | A list of strings. |
| duration | A number and a unit (`ns`, `us`, `ms`, `s`, `min` or `h`), such as `"250ms"`. |
| size | A number and a unit (`B`, `KiB`, `MiB` or `GiB`), such as `"4KiB"`. |
| range | Two durations or sizes, such as `"1ms..5ms"`. Values are drawn from it with the run's seed. |
| target | A [selection of nodes](faults.md#targets), such as `"leader:orders"`. *Targets* are one or a list. |
| event | An [event that starts a step](faults.md#triggers), such as `"down:any"`. |
"#;

/// The keys that need no description.
const PLAIN_KEYS: [&str; 9] = ["node", "from", "to", "queue", "name", "tags", "run", "cluster", "steps"];

const TARGETS: [(&str, &str); 10] = [
    ("leader:QUEUE", "the queue's leader when the step begins"),
    ("followers:QUEUE", "the queue's other voters"),
    ("one-follower:QUEUE", "a random follower"),
    ("one-learner:QUEUE", "a random non-voting replica"),
    ("majority", "a random majority, as small as possible"),
    ("minority", "a random minority, as large as possible"),
    ("all", "all nodes"),
    ("any", "a random node"),
    ("n2", "the node of that name"),
    ("spare", "the first spare node"),
];

#[test]
#[cfg_attr(not(all(target_os = "linux", target_env = "gnu")), ignore = "the page assumes the preload library")]
fn the_page_of_faults_is_current() {
    let schema = Schema::new();
    let mut page = [FAULTS_INTRO.to_owned(), support_table(), triggers_and_targets(), overlaps()].concat();

    for (group, faults) in GROUPS {
        page += &format!("\n## {}{} faults\n", group[..1].to_uppercase(), &group[1..]);
        page.extend(faults.iter().map(|fault| fault_section(&schema, fault)));
    }

    let item = |fault: ProcessFault| format!("- `{}`: {}. `{}`\n", fault.key(), fault.summary(), fault.example());
    page += APPLICATION_INTRO;
    page.extend(ProcessFault::ALL.map(item));
    page += LINKS_INTRO;
    page.extend(LinkFault::ALL.map(ProcessFault::Link).map(item));
    assert_current("faults.md", "Faults", &page);
}

#[test]
fn the_page_of_scenario_keys_is_current() {
    let schema = Schema::new();
    assert_current("scenario-keys.md", "Scenario keys", &(KEYS_INTRO.to_owned() + &schema.sections("", &schema.0)));
}

const EXCUSES_INTRO: &str = "\
Ferret never removes something that it has found. If that does not fail the run, it has an *excuse*. An excuse rests on
your word, on an experiment, or on evidence of the run. That the broker is not to blame is no excuse. The report lists
each excuse that was used, with its evidence. `run.json` has them under `details.findings[].standing`, and under
`details.set_aside` for a run without a verdict. A severity of `fail` in the scenario overrules the excuses of a finding.

This table does not have the [default severities](findings.md), the behaviour that [an invariant allows](invariants.md),
or the [differences of the data](../design/exploration.md#excused-differences) that do not count.

| excuse | rests on | result | condition |
|---|---|---|---|
";

#[test]
fn the_page_of_excuses_is_current() {
    let row = |kind: &ExcuseKind| {
        Some(format!("| `{kind}` | {} | {} | {} |\n", kind.ground()?, kind.effect().word(), kind.rule().1))
    };
    let rows = String::from_iter(ExcuseKind::ALL.iter().filter_map(row));
    assert_current("excuses.md", "Excuses", &(EXCUSES_INTRO.to_owned() + &rows));
}

fn assert_current(file: &str, title: &str, body: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference").join(file);
    let page = format!("# {title}\n\n<!-- Generated by `{UPDATE}`. Do not edit. -->\n\n{body}");
    if env::var("UPDATE_DOCS").is_ok_and(|value| value == "1") {
        fs::write(&path, &page).expect("the page is writable");
    }
    assert!(fs::read_to_string(&path).is_ok_and(|found| found == page), "{file} is out of date: run `{UPDATE}`");
}

const OVERLAP_INTRO: &str = "
## Overlapping faults

A fault never weakens or shortens another. Faults of different kinds apply together, and those of one kind combine:

| two steps on one target | faults |
|---|---|
";

const OVERLAP_NOTES: &str = "
- A node stays down until the last step that holds it ends, even if it was down when that step began. A node that
  starts during a `pause` is paused at once. The same holds for the processes of an application.
- Two shares of 50% combine to 75%.
- The strongest is the lowest bandwidth, the shortest interval, the largest jump, or the rate that differs from 1 by the
  largest factor. A `clock-freeze` is stronger than any drift.
- A stalled disk operation can fail only after the stall. An `aimed-power-loss` needs a node that changes its files.
- A step that changes nothing, because a stronger one covers all of it, has no effect.
";

fn cluster_faults() -> impl Iterator<Item = &'static Fault> {
    GROUPS.iter().flat_map(|(_, faults)| *faults)
}

fn faults_where(is_listed: impl Fn(&Fault) -> bool) -> String {
    code_list(cluster_faults().filter(|fault| is_listed(fault)).map(|fault| fault.key()))
}

/// Returns one row for all the faults, triggers and targets that the same backends support.
fn support_table() -> String {
    let mut rows: BTreeMap<_, Vec<String>> = BTreeMap::new();
    let mut add = |name: String, needs: &[Capability]| rows.entry(support(needs)).or_default().push(name);

    for fault in cluster_faults() {
        let mut needs = fault.needs.as_slice().to_vec();
        add(format!("[`{0}`](#{0})", fault.key()), &needs);
        if let Some(option) = &fault.option {
            needs.push(option.needs);
            add(format!("`{}` with `{}`", fault.key(), option.text), &needs);
        }
    }
    for (event, _) in TRIGGER_EVENTS {
        add(format!("`{event}`"), &needs_of(&format!("when = '{}'", event.replace("NODE", "any")), "n1"));
    }
    for (target, _) in TARGETS {
        // A spare runs only after `add-member` has started it.
        let needs = if target == "spare" { vec![Capability::Admin] } else { needs_of("at = '1s'", target) };
        add(format!("`{target}`"), &needs);
    }

    let names = backends(true, false).map(|(name, _)| name).join(" | ");
    let mut text = format!("\n| faults, triggers and targets | {names} |\n|---|---|---|---|---|---|\n");
    for (cells, names) in rows.iter().rev() {
        text += &format!("| {} | {} |\n", names.join(", "), cells.join(" | "));
    }
    text + &restrictions()
}

fn restrictions() -> String {
    let preloaded = faults_where(|fault| {
        matches!(fault.needs, Some(Capability::Machine | Capability::WallClock | Capability::FileData))
    });
    let without_duration = faults_where(|fault| !fault.accepts_for);
    let not_drawn = faults_where(|fault| SwarmKind::from_name(fault.key()).is_none());
    format!(
        "\n- In a live run, these need `LD_PRELOAD`, and therefore Linux with glibc: {preloaded}.\n\
         - These end by themselves, and do not accept `for`: {without_duration}.\n\
         - These are not among the kinds of fault that `[swarm]` can name: {not_drawn}.\n"
    )
}

fn triggers_and_targets() -> String {
    let mut text = "\n## Triggers\n\nA step begins `at` a time, repeats with `every`, begins `after` a count of \
                    messages, or begins `when` one of these events occurs:\n\n"
        .to_owned();
    for (event, what) in TRIGGER_EVENTS {
        text += &format!("- `{event}`: {what}\n");
    }
    text += "\nNODE is a node such as `n1`, or `any`. QUEUE, CLIENTS and STEP are names from the scenario.\n";

    text += "\n## Targets\n\n";
    text.extend(TARGETS.map(|(target, what)| format!("- `{target}`: {what}\n")));
    text
}

fn overlaps() -> String {
    let mut text = OVERLAP_INTRO.to_owned();
    for overlap in
        [Overlap::Holds, Overlap::Adds, Overlap::Chances, Overlap::Strongest, Overlap::Independent, Overlap::Ends]
    {
        text += &format!("| {} | {} |\n", overlap.text(), faults_where(|fault| fault.overlap == overlap));
    }
    text + OVERLAP_NOTES
}

/// Returns the capabilities that a trigger and a target need. The fault, `black-hole`, needs none.
fn needs_of(trigger: &str, target: &str) -> Vec<Capability> {
    let text = format!(
        "version = 1\nname = 'a'\nrun = {{ duration = '20s' }}\ncluster = {{ nodes = 3, spares = 1 }}\n\
         queues = [{{ name = 'QUEUE' }}]\npublishers = [{{ name = 'CLIENTS', queue = 'QUEUE', rate = 1 }}]\n\
         timeline = {{ steps = [{{ name = 'STEP', at = '1s', reset.node = 'n1' }},\
         {{ {trigger}, black-hole = {{ node = '{target}' }} }}] }}"
    );
    Scenario::parse("a.toml", &text).expect("the step is valid").steps[1].needs()
}

fn backends(has_commands: bool, has_app: bool) -> [(&'static str, Support); 5] {
    let command = || has_commands.then(String::new);
    let commands = Commands { kill: command(), start: command(), pause: command(), resume: command() };
    [
        ("simulated Warren", Support::simulated_warren()),
        ("simulated RabbitMQ", Support::simulated_rabbitmq()),
        ("live Warren", Broker::Warren(Program::new("ferret".into())).support(has_app)),
        ("live RabbitMQ", Broker::RabbitMq(Program::new("rabbitmq-server".into())).support(has_app)),
        ("existing cluster", Broker::Existing(Vec::new(), commands).support(has_app)),
    ]
}

/// Returns each backend's table cell for `needs`.
fn support(needs: &[Capability]) -> [&'static str; 5] {
    let cases = [
        ("no", backends(true, false)),
        ("with commands", backends(false, false)),
        ("built-in clients", backends(true, true)),
    ];
    std::array::from_fn(|backend| {
        let refused = cases.iter().find(|(_, backends)| backends[backend].1.refusal(needs).is_some());
        refused.map_or("yes", |(cell, _)| *cell)
    })
}

fn fault_section(schema: &Schema, fault: &Fault) -> String {
    let property = &schema.0["$defs"]["StepTable"]["properties"][fault.key()];
    let (_, example) = fault.examples[0];

    let mut text = format!("\n### {}\n", fault.key());
    text += &paragraph(&format!("{} {}", description(property), fault.notes));
    text += &paragraph(&format!("`{example}`"));
    if let Some(table) = schema.table(property) {
        text += &paragraph(&description(table));
        text += &schema.keys(fault.key(), table);
    }
    text
}

/// The JSON schema of scenario files.
struct Schema(Value);

impl Schema {
    fn new() -> Self {
        Self(ferret_scenario::schema().to_value())
    }

    fn resolve<'a>(&'a self, value: &'a Value) -> &'a Value {
        value["$ref"].as_str().and_then(|pointer| self.0.pointer(&pointer[1..])).unwrap_or(value)
    }

    /// Returns the table that is the value of `property`, or that is each of its items or named entries.
    fn table<'a>(&'a self, property: &'a Value) -> Option<&'a Value> {
        let value = property.get("items").or(property.get("additionalProperties")).unwrap_or(property);
        Some(self.resolve(value)).filter(|table| value.get("$ref").is_some() && table.get("properties").is_some())
    }

    /// Documents the table at the dotted `path`, and all tables in it except those of faults.
    fn sections(&self, path: &str, property: &Value) -> String {
        let table = self.table(property).unwrap_or(property);
        let heading = match path {
            "" => "Top level".to_owned(),
            _ if property["type"] == "array" => format!("`[[{path}]]`"),
            _ => format!("`[{path}]`"),
        };
        // The key that leads to the table can have another description than the table's type.
        let mut descriptions = vec![description(table), description(property)];
        descriptions.dedup();

        let mut text = format!("\n## {heading}\n{}{}", paragraph(&descriptions.join("\n\n")), self.keys(path, table));
        for (key, property, _) in properties(path, table) {
            if self.table(property).is_some() && !is_fault(path, key) {
                text += &self.sections(format!("{path}.{key}").trim_start_matches('.'), property);
            }
        }
        text
    }

    /// Lists the keys of `table`, except faults and optional tables, which have their own sections.
    fn keys(&self, path: &str, table: &Value) -> String {
        let mut text = String::new();
        for (key, property, is_required) in properties(path, table) {
            let is_table = self.table(property).is_some();
            if is_fault(path, key) || (is_table && !is_required) {
                continue;
            }

            let kind = if is_table { "table".to_owned() } else { self.type_name(property) };
            let required = if is_required { "; required" } else { "" };
            text += &format!("- `{key}` ({kind}{required})");

            let meaning = description(property);
            if meaning.is_empty() {
                assert!(PLAIN_KEYS.contains(&key), "the key `{key}` needs a doc comment");
            } else {
                text += &format!(": {meaning}");
            }
            text += "\n";
        }
        paragraph(&text)
    }

    fn type_name(&self, property: &Value) -> String {
        let value = self.resolve(property);
        // Long lists of names, such as the invariants, have pages of their own.
        if let Some(names) = value["enum"].as_array().filter(|names| names.len() <= 12) {
            return code_list(names.iter().filter_map(Value::as_str));
        }
        if let Some(keys) = value["properties"].as_object() {
            return format!("table with the keys {}", code_list(keys.keys().map(String::as_str)));
        }
        let name = value["title"].as_str().or(value["type"].as_str()).expect("a value has a type");
        match (name, value.get("minimum"), value.get("maximum")) {
            ("array", ..) if value["items"]["type"] == "string" && value["items"]["enum"].is_null() => {
                "strings".to_owned()
            }
            ("array", ..) => format!("list, each: {}", self.type_name(&value["items"])),
            ("target or list of targets", ..) => "targets".to_owned(),
            ("object", ..) => "table of strings".to_owned(),
            (_, Some(min), Some(max)) => format!("{name}, {min} to {max}"),
            (_, Some(min), None) if min != 0 => format!("{name}, at least {min}"),
            _ => name.to_owned(),
        }
    }
}

/// Returns each key of a table, its schema, and whether it is required. Required keys come first, and faults last.
fn properties<'a>(path: &str, table: &'a Value) -> Vec<(&'a str, &'a Value, bool)> {
    let rank = |key: &str| table["required"].as_array()?.iter().position(|required| required == key);
    let all = table["properties"].as_object().into_iter().flatten();
    let mut all: Vec<_> = all.map(|(key, property)| (key.as_str(), property, rank(key).is_some())).collect();
    all.sort_by_key(|&(key, ..)| (rank(key).unwrap_or(usize::MAX), is_fault(path, key), key));
    all
}

fn is_fault(path: &str, key: &str) -> bool {
    path == "timeline.steps" && (is_cluster_fault(key) || ProcessFault::with_links().any(|fault| fault.key() == key))
}

fn is_cluster_fault(key: &str) -> bool {
    cluster_faults().any(|fault| fault.key() == key)
}

fn description(value: &Value) -> String {
    value["description"].as_str().unwrap_or_default().split_whitespace().collect::<Vec<_>>().join(" ")
}

fn paragraph(text: &str) -> String {
    if text.is_empty() { String::new() } else { format!("\n{}\n", text.trim()) }
}

fn code_list<'a>(names: impl Iterator<Item = &'a str>) -> String {
    names.map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ")
}
