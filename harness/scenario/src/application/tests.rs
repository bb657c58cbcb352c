//! Tests of the application's tables and steps.

use super::*;
use crate::{Action, MessageCounter, Trigger};

const HEAD: &str = "version = 1\nname = 'shop'\nrun = { duration = '5s' }\ncluster = { nodes = 3 }\n";
const BILLING: &str = "[[processes]]\nname = 'billing'\ncommand = ['python3', 'billing.py']\ncount = 2\n";

fn parse(rest: &str) -> Result<Scenario, String> {
    Scenario::parse("shop.toml", &format!("{HEAD}{rest}")).map_err(|problems| problems[0].message.clone())
}

fn with_step(step: &str) -> Result<Scenario, String> {
    parse(&format!("{BILLING}[timeline]\nsteps = [{step}]"))
}

#[test]
fn every_fault_and_trigger_survives_writing_and_parsing() {
    let before = "{ before = { acked = 3, process = 'billing-2', queue = 'q', redelivered = true }, nack = {} }";
    let frame = "{ before = { frame = 2, name = 'basic.qos-ok' }, refuse = {}, for = '1h', outlasts-load = true }";
    let outage = "{ after = { acked = 1 }, delay = '1h', fail-request = {}, for = '9s', outlasts-load = true, \
                  max-retries = 3 }";
    for step in
        ProcessFault::ALL.map(ProcessFault::example).into_iter().chain([before, frame, outage].map(str::to_owned))
    {
        let scenario = with_step(&step).unwrap();
        let again = Scenario::parse("shop.toml", &scenario.to_toml()).unwrap();
        let Step { action, trigger, .. } = &scenario.steps[0];
        assert!(step.contains(action.of_process().unwrap().fault.key()));
        assert_eq!(again.steps[0].action, *action);
        assert_eq!(again.steps[0].trigger, *trigger);
        assert_eq!(again.steps[0].outlasts_load, step.contains("outlasts-load"));
        assert_eq!(again.steps[0].max_retries.is_some(), step.contains("max-retries"));
    }
}

#[test]
fn a_key_that_cannot_work_in_its_step_is_refused() {
    for (step, message) in [
        ("{ before = { frame = 1, name = 'basic.qos' }, reset = { process = 'billing' } }", "unknown frame"),
        ("{ before = { frame = 1, queue = 'q' }, reset = { process = 'billing' } }", "does not apply to a `frame`"),
        ("{ at = '0s', refuse = {}, for = '1s', max-retries = 3 }", "`max-retries` has no effect"),
        ("{ at = '0s', reset = { node = 'n1', side = 'client' } }", "`side` has no effect"),
        ("{ at = '0s', refuse = {}, outlasts-load = true }", "`outlasts-load` has no effect"),
        ("{ at = '0s', disk-stall = { process = 'billing', what = 'all' } }", "does not apply to a process"),
        ("{ at = '0s', disk-stall = {} }", "needs exactly one of `node` or `process`"),
    ] {
        let problem = with_step(step).unwrap_err();
        assert!(problem.contains(message), "{step}: {problem}");
    }
}

const POSTGRES: &str =
    "[[processes]]\nname = 'postgres'\ncommand = ['postgres']\nrole = 'helper'\nrestart = 'always'\n";

fn with_link_step(step: &str) -> Result<Scenario, String> {
    parse(&format!("{BILLING}{POSTGRES}[timeline]\nsteps = [{step}]"))
}

#[test]
fn every_fault_and_trigger_of_a_link_survives_writing_and_parsing() {
    let triggered =
        "{ before = { reply = 3, process = 'billing-2', to = 'postgres', name = 'COMMIT' }, lose-reply = {} }";
    for step in
        LinkFault::ALL.map(|fault| ProcessFault::Link(fault).example()).into_iter().chain([triggered.to_owned()])
    {
        let scenario = with_link_step(&step).unwrap();
        let again = Scenario::parse("shop.toml", &scenario.to_toml()).unwrap();
        let Step { action, trigger, .. } = &scenario.steps[0];
        assert!(step.contains(&action.of_process().unwrap().to_toml()), "{step}");
        assert_eq!((&again.steps[0].action, &again.steps[0].trigger), (action, trigger));
    }
}

#[test]
fn a_step_on_a_link_that_cannot_work_is_refused() {
    for (step, message) in [
        ("{ before = { request = 1, to = 'postgers' }, hold = {} }", "unknown process `postgers`"),
        ("{ before = { request = 1, queue = 'q' }, hold = {} }", "does not apply to a `request`"),
        ("{ before = { acked = 1, name = 'COMMIT' }, hold = {} }", "does not apply to messages"),
        ("{ before = { reply = 1 }, lose-request = {} }", "has been answered"),
        ("{ at = '1s', link-reset = { between = ['billing'] } }", "a link has two ends"),
        ("{ at = '1s', lose-reply = {}, for = '1s' }", "does not accept `for`"),
    ] {
        let problem = with_link_step(step).unwrap_err();
        assert!(problem.contains(message), "{step}: {problem}");
    }
    let switched_off =
        format!("application.links = false\n{BILLING}[timeline]\nsteps = [{{ at = '1s', hold = {{}} }}]");
    assert_eq!(parse(&switched_off).unwrap_err(), "this step needs links");
}

#[test]
fn a_swarm_adds_the_faults_of_links_to_its_steps_only_on_request() {
    let steps = |application: &str, billing: &str, seed| {
        let mut scenario =
            parse(&format!("{application}\n{BILLING}restart = 'always'\n{billing}\n{POSTGRES}")).unwrap();
        scenario.enable_swarm();
        let drawn = scenario.drawn_by_swarm(seed);
        drawn.steps.iter().map(|step| drawn.step(step)).collect::<Vec<_>>()
    };
    for seed in 1..40 {
        let usual = steps("", "", seed);
        let with_links = steps("application.links = true", "", seed);
        let added = with_links.strip_prefix(&usual[..]).expect("the usual steps come first");
        assert!(!usual.concat().contains("postgres"));
        assert!(!added.is_empty() && added.iter().all(|step| step.contains("to = \"postgres\"")), "{added:?}");
        assert_eq!(steps("application.links = true", "no-faults-to = ['postgres']", seed), usual);
    }
}

#[test]
fn the_application_is_written_from_the_model_and_not_from_the_text() {
    let mut scenario = parse(&format!(
        "application = {{ folder = 'app', env.A = '1', setup = ['migrate'], quiet = '3s', keep-data = true, links = true, \
         shortcuts = false }}\n\
         checks = [{{ name = 'c', description = 'd', command = ['sh', '-c', \"a\\nb\"], env.A = '2', timeout = '9s' }}]\n\
         {BILLING}depends-on = ['db']\nrestart = 'always'\nrole = 'load'\nready.consumes = 'q'\nsetup = ['x']\n\
         [[processes]]\nname = 'db'\ncommand = ['db']\nrole = 'helper'\nready.command = ['ping']\nenv.B = '3'\n\
         restart = 'on-failure'\nrestart-delay = '7ms'\nfaults = false\nno-faults-to = ['billing']"
    ))
    .unwrap();
    scenario.text.clear();
    scenario.application.processes[0].count = 5;
    assert_eq!(Scenario::parse("shop.toml", &scenario.to_toml()).unwrap().application, scenario.application);
}

#[test]
fn a_protocol_event_can_trigger_the_fault_of_a_node() {
    let scenario = with_step("{ before = { confirmed = 2 }, kill = { node = 'n1' } }").unwrap();
    let trigger = ProtocolTrigger { moment: Moment::Before, ..ProtocolTrigger::after(MessageCounter::Confirmed, 2) };
    assert_eq!(scenario.steps[0].trigger, Some(Trigger::Protocol(trigger)));
    assert!(matches!(scenario.steps[0].action, Action::Kill { .. }));
}

#[test]
fn mistakes_are_reported() {
    for (step, message) in [
        ("{ at = '1s', kill = { process = 'billing-3' } }", "unknown process `billing-3`"),
        ("{ at = '1s', kill = { process = 'billing', node = 'n1' } }", "exactly one of `node` or `process`"),
        ("{ at = '1s', kill = {} }", "exactly one of `node` or `process`"),
        ("{ at = '1s', nack = {}, heal = 'all' }", "2 actions"),
        ("{ at = '1s', lose-ack = {}, for = '1s' }", "`lose-ack` does not accept `for`"),
        ("{ before = { acked = 1 }, delay = '1ms', nack = {} }", "only `after` and `when` have a `delay`"),
    ] {
        assert!(with_step(step).unwrap_err().contains(message), "{step}");
    }
    for (rest, message) in [
        ("depends-on = ['billing']", "can never start"),
        ("ready = {}", "exactly one key"),
        ("setup = []", "cannot run"),
        ("[[checks]]\nname = 'liveness'\ncommand = ['true']", "Ferret's own checks"),
        ("[[processes]]\nname = 'billing-1'\ncommand = ['true']", "two processes"),
    ] {
        assert!(parse(&format!("{BILLING}{rest}")).unwrap_err().contains(message), "{rest}");
    }
}

#[test]
fn built_in_clients_alone_cannot_have_checks_or_faults_of_processes() {
    let clients = "queues = [{ name = 'q' }]\npublishers = [{ name = 'p', queue = 'q', rate = 1 }]\n";
    for rest in ["checks = [{ name = 'c', command = ['false'] }]", "timeline.steps = [{ at = '1s', nack = {} }]"] {
        assert_eq!(parse(&format!("{clients}{rest}")).unwrap_err(), crate::check::NO_APPLICATION);
        assert!(Scenario::parse_for_any_clients("", &format!("{HEAD}{clients}{rest}")).unwrap().needs_application());
    }
}

#[test]
fn a_copy_in_another_folder_has_the_same_working_directory() {
    let copy = Scenario::parse("src/a.toml", &parse(BILLING).unwrap().text_for_folder(Path::new("src"))).unwrap();
    assert_eq!(copy.application.folder, Path::new(".."));
    assert_eq!(copy.working_directory(), Path::new(".").canonicalize().unwrap());
}

#[test]
fn a_swarm_draws_every_allowed_fault_and_crashes_only_processes_that_restart() {
    let kinds = |rest: &str| {
        let scenario = parse(&format!("{BILLING}{rest}")).unwrap();
        let drawn = (1..40).map(|seed| scenario.clone().drawn_by_swarm(seed));
        let steps = drawn.flat_map(|scenario| scenario.steps);
        steps.filter_map(|step| Some(step.action.of_process()?.fault.key())).collect::<std::collections::BTreeSet<_>>()
    };
    assert_eq!(kinds("restart = 'always'\n[swarm]").len(), 10);
    assert_eq!(kinds("[swarm]\nfaults = ['kill', 'nack', 'block']\nwithout = ['block']"), ["nack"].into());
}

#[test]
fn a_new_timeline_does_not_have_to_exercise_durability() {
    let text = "version = 1\nname = 's'\nrun.duration = '1s'\ncluster.nodes = 1\n\
                processes = [{ name = 'p', command = ['true'] }]\nexpect.invariants = ['durability', 'liveness']";
    let scenario = Scenario::parse("s", text).unwrap().with_steps(&[], 1).unwrap();
    assert_eq!(scenario.expect.named, [crate::Invariant::Liveness]);
}

#[test]
fn files_folders_jobs_and_the_user_survive_writing_and_parsing() {
    let head = HEAD.replace("nodes = 3", "nodes = 3, user = 'me', password = '${PW}', vhost = 'shop'");
    let rest = "application = { variables = [], env-file = ['a'], setup = ['true'] }\n\
                checks = [{ name = 'c', command = ['c'], folder = 'tests', env-file = ['c'] }]\n\
                processes = [{ name = 'p', command = ['p'], setup = ['s'], folder = 'p', \
                env-file = ['b'], role = 'job' }]";
    let scenario = Scenario::parse("shop.toml", &format!("{head}{rest}")).unwrap();
    let setup = scenario.application.processes[0].setup.as_ref().unwrap();
    assert_eq!(setup.env_files, ["a", "b"].map(PathBuf::from));
    assert_eq!(setup.folder, Path::new("p"));
    let again = Scenario::parse("shop.toml", &scenario.to_toml()).unwrap();
    assert_eq!(again.application, scenario.application);
    assert_eq!(again.application_vhost(), Some("shop"));
}

#[test]
fn a_reference_must_be_valid_only_with_the_key_variables() {
    let process = format!("{BILLING}env.A = '${{B'\n");
    assert!(parse(&process).is_ok());
    assert!(parse(&format!("{process}[application]\nvariables = []")).unwrap_err().contains("reference"));
}

#[test]
fn a_job_has_no_key_that_contradicts_its_role() {
    for key in ["ready.output = 'a'", "restart = 'always'", "faults = true"] {
        assert!(parse(&format!("{BILLING}role = 'job'\n{key}")).unwrap_err().starts_with("a job cannot have"), "{key}");
    }
}

#[test]
fn a_job_that_a_helper_waits_for_starts_with_the_helpers() {
    let processes = |of_job: &str| {
        format!(
            "processes = [{{ name = 'db', command = ['a'], role = 'helper', depends-on = ['first'] }},\n\
             {{ name = 'first', command = ['a'], role = 'job', depends-on = [{of_job}] }},\n\
             {{ name = 'later', command = ['a'], role = 'job' }}, {{ name = 'api', command = ['a'] }}]"
        )
    };
    assert_eq!(parse(&processes("")).unwrap().application.early_processes(), [0, 1].into());
    assert_eq!(parse(&processes("'api'")).unwrap_err(), "`db` can never start");
}

#[test]
fn a_load_waits_for_every_process_that_does_not_wait_for_it() {
    let text = "processes = [{ name = 'a', command = ['a'], depends-on = ['seed'] }, \
                { name = 'b', command = ['b'], depends-on = ['a'] }]\n\
                load = [{ name = 'seed', publish.queue = 'q' }, { name = 'orders', publish.queue = 'q' }]";
    let processes = parse(text).unwrap().application.processes;
    assert_eq!(Vec::from_iter(processes[2..].iter().map(|it| it.depends_on.clone())), [vec![], vec![0, 1]]);
}

fn help(rest: &str) -> String {
    Scenario::parse("shop.toml", &format!("{HEAD}{BILLING}{rest}"))
        .unwrap_err()
        .into_iter()
        .filter_map(|problem| problem.help)
        .collect()
}

#[test]
fn another_name_of_a_fault_gets_its_key_as_the_suggestion() {
    for (alias, key) in [
        ("crash", "kill"),
        ("kill-before", "kill"),
        ("cut", "reset"),
        ("late-reply", "delay-reply"),
        ("error", "fail-request"),
        ("idle_cut", "forget"),
        ("balancer", "close-on-accept"),
        ("no DNS", "fail-dns"),
    ] {
        let help = help(&format!("[timeline]\nsteps = [{{ at = '1s', '{alias}' = {{}} }}]"));
        assert!(help.contains(&format!("did you mean `{key}`?")), "{alias}: {help}");
    }
    assert!(help("[swarm]\nfaults = ['outage']").contains("did you mean `refuse`?"));
}

#[test]
fn no_step_is_suggested_where_none_belongs() {
    assert!(!help("[application]\ncrash = true").contains("`kill`"));
    assert_eq!(help("[application]\nunexplored = ['long-refuse']"), "did you mean `long refuse`?");
}

#[test]
fn a_situation_is_excluded_by_its_name_or_its_alias() {
    for name in ["forget", "idle cut"] {
        let scenario = parse(&format!("{BILLING}[application]\nunexplored = ['{name}']")).unwrap();
        assert_eq!(scenario.application.unexplored, [Situation::Forgotten].into());
    }
}
