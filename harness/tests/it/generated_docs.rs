//! Generates reference pages from the fault descriptors, the backends' capabilities and the scenario schema.
//!
//! The tests fail if a page is out of date. With `UPDATE_DOCS=1` they rewrite it.

use std::{env, fs, path::Path};

use ferret::live::{Broker, Commands, Program};
use ferret_engine::Support;
use ferret_model::{
    STEP_TRIGGER, Scenario, SwarmKind, TRIGGER_EVENTS,
    application::{LinkFault, ProcessFault},
    faults::{Capability, Fault, GROUPS, Overlap},
};
use ferret_record::ExcuseKind;
use serde_json::Value;

const UPDATE: &str = "UPDATE_DOCS=1 cargo test -p ferret --test it generated_docs";

const FAULTS_INTRO: &str = r#"A scenario's *timeline* injects faults during the [load phase](phases.md). This page says when a fault begins, which
nodes it hits, and which backends support it. The [fault reference](fault-reference.md) has the fields of each fault,
and `ferret faults` prints a short form of it. The [faults of the application](faults-application.md) have a separate page.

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

A [trigger](#triggers-by-backend) starts the step. `when` waits for the first such event of the load, and `after` counts
the messages of all clients and queues. With an application, `before` and `after` can also name a
[protocol event](applications.md#faults-at-protocol-events) or a [request between processes](links.md#steps).

Most faults of nodes accept one [target](#targets-by-backend) or a list. Targets are resolved when the step starts. If
the queue has no leader then, the step waits up to 10 s. In `add-member`, `spare` means the next unused spare.

### Steps without effect

A step that has no effect, or whose trigger never fires, fails the run with exit code 104. An effect is something that
the cluster can detect, such as a dropped packet, a clock error of at least 1 ms, or free disk space near its limit.

A step of several parts fails the run in the same way if it does not finish: a `rolling-restart` that does not reach all
of its nodes, or a step with `every` that does not reach its `count`. `may-miss = true` allows both for one step.
`effective-faults` under `[expect]` sets a minimum over all steps. A run without any messages also fails.

The end of the load ends every fault. A step that it cuts short gives the warning `step-cut-short`, and `ferret check`
warns of it if the file shows that. The report lists when each step began and ended on each target, with the strength
and the effect there. A live run lists these for nodes, without the strength.

## Backends

| backend | command |
|---|---|
| simulated Warren | `ferret run` |
| simulated RabbitMQ | `ferret run --broker rabbitmq` |
| live Warren | `ferret live` |
| live RabbitMQ | `ferret live --broker rabbitmq` |
| existing cluster | `ferret live --broker amqp://HOST1,amqp://HOST2,amqp://HOST3` |

`ferret live` lists the unsupported steps, each with the reason, before it starts anything. `--skip-impossible` leaves
them out. `ferret run --broker rabbitmq` refuses unsupported steps too. The tables below use two conditions:

- *with commands*: you must supply shell commands that control the nodes, such as `--kill 'docker kill rabbit$NODE'`.
- *built-in clients*: not available when [your application](applications.md) replaces the scenario's clients.
"#;

const REFERENCE_INTRO: &str = "[Faults](faults.md) lists all faults, and the backends that support them. Durations, \
                               sizes and ranges are strings [with a unit](scenario-keys.md#value-types).\n";

const LINKS_INTRO: &str = "
## Between two processes

These faults act on the connections to a database, a cache or another service. [Links](links.md) describes how to aim them
at one request.

| fault | effect | example |
|---|---|---|
";

const APPLICATION_INTRO: &str = r#"These faults target one of the scenario's [processes](applications.md#processes),
on every backend unless the table says otherwise. `process` names a group, or one process of it such as `billing-2`. A fault that does not also apply to
nodes or built-in clients can omit `process`. It then targets the whole application, including a command after `--`.

- After `kill`, `power-loss` or `stop` with `for`, the process is started when the step ends. Without `for`, its
  `restart` policy applies.
- [Power loss of a process](power-loss.md#in-virtual-time) describes which writes are lost.
- After `deploy`, the new process is called `billing-new`. It has its own `FERRET_PORT`. Checks get that port, but
  running clients do not. In virtual time, it takes over the old one's [address](hosts.md#ports).
- In a live run, TCP keep-alive does not detect `forget`.

| fault | effect | example |
|---|---|---|
"#;

const KEYS_INTRO: &str = r#"This page lists every key of a scenario file. `ferret schema` prints the same keys as a JSON schema for editors.

## Value types

| type | syntax |
|---|---|
| duration | A number and a unit (`ns`, `us`, `ms`, `s`, `min` or `h`), such as `"250ms"`. |
| size | A number and a unit (`B`, `KiB`, `MiB` or `GiB`), such as `"4KiB"`. |
| range | Two durations or sizes, such as `"1ms..5ms"`. Values are drawn from it with the run's seed. |
| target | A [selection of nodes](faults.md#targets-by-backend), such as `"leader:orders"`. |
| event | An [event that starts a step](faults.md#triggers-by-backend), such as `"down:any"`. |
"#;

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
    let mut reference = REFERENCE_INTRO.to_owned();
    for (group, faults) in GROUPS {
        let sections: String = faults.iter().map(|fault| fault_section(&schema, fault)).collect();
        reference += &format!("\n## {}{} faults\n{sections}", group[..1].to_uppercase(), &group[1..]);
    }
    assert_current("fault-reference.md", "Fault reference", &reference);
    assert_current("faults.md", "Faults", &faults_page());
}

#[test]
fn the_page_of_application_faults_is_current() {
    let row = |fault: ProcessFault| format!("| `{}` | {} | `{}` |\n", fault.key(), fault.summary(), fault.example());
    let of_processes = ProcessFault::ALL.map(row).concat();
    let of_links = LinkFault::ALL.map(ProcessFault::Link).map(row).concat();
    let body = format!("{APPLICATION_INTRO}{of_processes}{LINKS_INTRO}{of_links}");
    assert_current("faults-application.md", "Faults of the application", &body);
}

#[test]
fn the_page_of_scenario_keys_is_current() {
    let schema = Schema::new();
    assert_current("scenario-keys.md", "Scenario keys", &(KEYS_INTRO.to_owned() + &schema.sections("", &schema.0)));
}

const EXCUSES_INTRO: &str = "\
Ferret never removes something that it has found. If that does not fail the run, it has an *excuse*. The report lists
each excuse that was used, with its evidence. `run.json` has them under `details.findings[].standing`, and under
`details.set_aside` for a run without a verdict. A severity of `fail` in the scenario overrules the excuses of a finding.

This table does not have the [default severities](findings.md), the behaviour that [an invariant allows](invariants.md),
or the [differences of the data](data.md) that do not count.

| excuse | result | condition |
|---|---|---|
";

#[test]
fn the_page_of_excuses_is_current() {
    let row = |kind: &ExcuseKind| format!("| `{kind}` | {} | {} |\n", kind.effect().word(), kind.rule().1);
    assert_current(
        "excuses.md",
        "Excuses",
        &(EXCUSES_INTRO.to_owned() + &String::from_iter(ExcuseKind::ALL.iter().map(row))),
    );
}

fn assert_current(file: &str, title: &str, body: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/ferret").join(file);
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

fn faults_page() -> String {
    let head = |title: &str, columns: &str| {
        let names = backends(true, false).map(|(name, _)| name).join(" | ");
        format!("\n## {title} by backend\n\n| {columns} | {names} |\n|---|---|---|---|---|---|---|\n")
    };
    let mut page = FAULTS_INTRO.to_owned() + &head("Faults", "fault | group");
    for (group, faults) in GROUPS {
        for Fault { kind: key, needs, option, .. } in *faults {
            let mut needs = Vec::from_iter(*needs);
            page += &support_row(&format!("[`{key}`](fault-reference.md#{key})"), group, &needs);
            if let Some(option) = option {
                needs.push(option.needs);
                page += &support_row(&format!("`{key}` with `{}`", option.text), group, &needs);
            }
        }
    }
    page += OVERLAP_INTRO;
    for overlap in
        [Overlap::Holds, Overlap::Adds, Overlap::Chances, Overlap::Strongest, Overlap::Independent, Overlap::Ends]
    {
        let faults = GROUPS.iter().flat_map(|(_, faults)| *faults).filter(|fault| fault.overlap == overlap);
        page += &format!("| {} | {} |\n", overlap.text(), code_list(faults.map(|fault| fault.key())));
    }
    page += OVERLAP_NOTES;
    page += &head("Triggers", "trigger | the step begins");
    let schedules = [
        ("at = \"5s\"", "at a time since the start of the load"),
        ("every = \"5s\"", "repeatedly"),
        ("after = { confirmed = 1000 }", "at a count of `published`, `confirmed`, `delivered` or `acked` messages"),
    ];
    let events = TRIGGER_EVENTS
        .into_iter()
        .chain([STEP_TRIGGER])
        .map(|(event, what)| (format!("when = \"{event}\""), format!("when {what}")));
    for (trigger, what) in schedules.map(|(key, what)| (key.to_owned(), what.to_owned())).into_iter().chain(events) {
        page += &support_row(&format!("`{trigger}`"), &what, &needs_of(&trigger.replace("NODE", "any"), "n1"));
    }
    page += "\nNODE is a node such as `n1`, or `any`. QUEUE, CLIENTS and STEP are names from the scenario.\n";
    page += &head("Targets", "target | selects");
    for (target, what) in TARGETS {
        // A spare runs only after `add-member` has started it.
        let needs = if target == "spare" { vec![Capability::Admin] } else { needs_of("at = '1s'", target) };
        page += &support_row(&format!("`{target}`"), what, &needs);
    }
    page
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

/// Returns each backend's name, its table cell for `needs`, and the reason for a restriction.
fn support(needs: &[Capability]) -> [(&'static str, &'static str, Option<&'static str>); 5] {
    let cases = [
        ("no", backends(true, false)),
        ("with commands", backends(false, false)),
        ("built-in clients", backends(true, true)),
    ];
    std::array::from_fn(|backend| {
        let refused = cases.iter().find_map(|(cell, backends)| Some((*cell, backends[backend].1.refusal(needs)?)));
        let (cell, reason) = refused.unzip();
        (cases[0].1[backend].0, cell.unwrap_or("yes"), reason)
    })
}

fn support_row(name: &str, what: &str, needs: &[Capability]) -> String {
    format!("| {name} | {what} | {} |\n", support(needs).map(|(_, cell, _)| cell).join(" | "))
}

fn fault_section(schema: &Schema, fault: &Fault) -> String {
    let property = &schema.0["$defs"]["StepTable"]["properties"][fault.key()];
    let mut text =
        format!("\n### {}\n", fault.key()) + &paragraph(&format!("{} {}", description(property), fault.notes));
    if let Some(table) = schema.table(property) {
        text += &(paragraph(&description(table)) + &schema.keys(fault.key(), table));
    }
    text += "\n```toml\n";
    text.extend(fault.examples.iter().map(|(what, example)| format!("# {what}\n{example},\n")));
    text += "```\n\n";
    text += &backend_list(fault.needs.as_slice());
    if let Some(option) = &fault.option
        && let Some((.., Some(reason))) = support(&[option.needs]).iter().find(|(.., reason)| reason.is_some())
    {
        text += &format!("- With `{}`, {reason}.\n", option.text);
    }
    if matches!(fault.needs, Some(Capability::Machine | Capability::WallClock | Capability::FileData)) {
        text += "- A live run needs Ferret's preload library (`LD_PRELOAD`), and therefore Linux with glibc.\n";
    }
    if fault.needs == Some(Capability::Admin) {
        text += "- The step sends the same request as `warren ctl`.\n";
    }
    if !fault.accepts_for {
        text += "- The step ends by itself, and does not accept `for`.\n";
    }
    if fault.key() == "frame-loss" {
        text += "- A swarm draws this step only if its [`focus`](swarm.md#focus) lists it.\n";
    } else if fault.key() == "restart" {
        text += "- A swarm draws this step only after a `disk-error`, which can end the node.\n";
    } else if SwarmKind::from_name(fault.key()).is_none() {
        text += "- A swarm does not draw this step.\n";
    }
    text
}

/// Lists the backends that have `needs`, and then the restrictions with their reasons.
fn backend_list(needs: &[Capability]) -> String {
    let support = support(needs);
    let names: Vec<&str> = support.iter().filter(|(_, cell, _)| *cell != "no").map(|(name, ..)| *name).collect();
    let mut text = format!("- Backends: {}.\n", names.join(", "));
    for alike in support.chunk_by(|one, other| one.2 == other.2) {
        if let (_, cell, Some(reason)) = alike[0] {
            let names: Vec<&str> = alike.iter().map(|(name, ..)| *name).collect();
            text += &format!(
                "- {} ({}): {reason}.\n",
                if cell == "no" { "Unsupported" } else { "Condition" },
                names.join(", ")
            );
        }
    }
    text
}

/// The JSON schema of scenario files.
struct Schema(Value);

impl Schema {
    fn new() -> Self {
        Self(ferret_model::schema().to_value())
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
        let mut text = format!("\n## {heading}\n{}{}", paragraph(&description(table)), self.keys(path, table));
        for (key, property, _) in properties(path, table) {
            if self.table(property).is_some() && !is_fault(path, key) {
                text += &self.sections(format!("{path}.{key}").trim_start_matches('.'), property);
            }
        }
        text
    }

    /// Returns a Markdown table of the keys of `table`.
    fn keys(&self, path: &str, table: &Value) -> String {
        let mut text = "\n| key | type | meaning |\n|---|---|---|\n".to_owned();
        for (key, property, is_required) in properties(path, table) {
            let kind = match self.table(property) {
                _ if is_fault(path, key) && !is_cluster_fault(key) => "[fault](faults-application.md)".to_owned(),
                _ if is_fault(path, key) => "[fault](faults.md#faults-by-backend)".to_owned(),
                Some(_) if property["type"] == "array" => format!("[list of tables](#{}{key})", path.replace('.', "")),
                Some(_) => format!("[table](#{}{key})", path.replace('.', "")),
                None => self.type_name(property),
            };
            let mut meaning = description(property);
            if meaning.is_empty() {
                meaning = plain_meaning(key).to_owned();
            }
            let required = if is_required { "Required. " } else { "" };
            text += &format!("| `{key}` | {kind} | {required}{} |\n", meaning.replace('|', "\\|"));
        }
        text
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
            ("array", ..) => format!("list, each: {}", self.type_name(&value["items"])),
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
    GROUPS.iter().flat_map(|(_, faults)| *faults).any(|fault| fault.key() == key)
}

/// Returns the meaning of a key that has no description in the schema.
fn plain_meaning(key: &str) -> &'static str {
    match key {
        "node" => "The affected nodes.",
        "from" => "The sending nodes.",
        "to" => "The receiving nodes.",
        "queue" => "The name of a queue.",
        "name" => "The name on the broker.",
        "tags" => "Names for `--filter 'tag(NAME)'`.",
        "run" => "The duration, the seeds and the simulated environment.",
        "cluster" => "The nodes and their settings.",
        "queues" | "exchanges" => "A part of the broker's topology.",
        "publishers" | "consumers" | "getters" | "lockers" | "subscribers" | "admins" => "Groups of built-in clients.",
        "timeline" | "steps" => "The faults to inject.",
        "expect" => "The pass criteria.",
        "net" | "disk" => "The simulated behavior without faults.",
        _ => panic!("the key `{key}` needs a doc comment"),
    }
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
