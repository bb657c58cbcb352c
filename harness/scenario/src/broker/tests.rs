use super::*;

const CLIENTS: &str = "queues = [{ name = 'q' }]\npublishers = [{ name = 'p', queue = 'q', rate = 1 }]";
const KILL: &str = "{ at = '1s', kill = { node = 'n1' } }";

fn parse(rest: &str) -> Result<Scenario, Vec<Problem>> {
    Scenario::parse("s.toml", &format!("version = 1\nname = 's'\nrun.duration = '20s'\n{CLIENTS}\n{rest}\n"))
}

fn rabbitmq(version: &str) -> SimulatedBroker {
    SimulatedBroker::RabbitMq { version: Some(version.to_owned()) }
}

#[test]
fn another_broker_is_written_into_the_text_and_survives_rewriting() {
    for cluster in ["[cluster]\nnodes = 3", "cluster = { nodes = 3 }", "cluster.nodes = 3"] {
        let original = parse(&format!("{cluster}\n\n[timeline]\n\nsteps = [{KILL}]")).unwrap();
        assert_eq!(original.broker_option(), None);
        let mut changed = original.with_broker(rabbitmq("4.2.5")).unwrap();
        assert_eq!(&changed.text[changed.steps[0].span.clone()], KILL);
        assert_eq!(changed.steps[0].line, original.steps[0].line);

        changed.enable_swarm();
        let drawn = changed.clone().drawn_by_swarm(1);
        for text in [changed.text.clone(), changed.to_toml(), changed.with_steps(&[], 1).unwrap().text, drawn.text] {
            assert_eq!(Scenario::parse("s.toml", &text).unwrap().broker, rabbitmq("4.2.5"), "{text}");
        }

        let back = Scenario::parse("s.toml", &changed.with_broker(SimulatedBroker::Warren).unwrap().text).unwrap();
        assert_eq!((back.uses_rabbitmq(), back.broker_option()), (false, Some("warren")));
    }
}

#[test]
fn settings_that_rabbitmq_would_ignore_are_refused() {
    for (setting, key) in [
        ("cluster.memory = '4MiB'", "`memory`"),
        ("run.chaos = 1", "`chaos`"),
        ("sabotage = 'forget-vote'", "`sabotage`"),
        ("swarm.faults = ['kill', 'wipe']", "`wipe`"),
        ("swarm.growth = true", "`growth`"),
    ] {
        let in_file = parse(&format!("cluster.nodes = 3\ncluster.broker = 'rabbitmq'\n{setting}")).unwrap_err();
        let on_warren = parse(&format!("cluster.nodes = 3\n{setting}")).unwrap();
        for problems in [in_file, on_warren.with_broker(rabbitmq("4.2.5")).unwrap_err()] {
            assert!(problems[0].message.contains(key), "{problems:?}");
        }
    }
    assert!(parse("sabotage = 'skip-sync'\ncluster = { nodes = 3, broker = 'rabbitmq' }").is_ok());
}

#[test]
fn a_version_has_three_numbers_and_needs_rabbitmq() {
    for (keys, is_valid) in [
        ("broker = 'rabbitmq', broker-version = '4.2.5'", true),
        ("broker = 'rabbitmq', broker-version = '4.3.0-rc.1'", true),
        ("broker = 'rabbitmq', broker-version = '4.2'", false),
        ("broker-version = '4.2.5'", false),
    ] {
        assert_eq!(parse(&format!("cluster = {{ nodes = 3, {keys} }}")).is_ok(), is_valid, "{keys}");
    }
}
