use super::*;

/// The newer version refuses each trial whose text has one of these words. The older one refuses only `x-odd`.
const REFUSED: [&str; 4] = ["x-queue-version", "x-odd", "\"durable\":false", "queue-mode"];

fn upgraded(accepted: &[AcceptedCells]) -> FailurePlan {
    let mut transient = queue("replies", json!({}));
    transient["durable"] = false.into();
    let file = json!({
        "queues": [queue("feeds", json!({ "x-queue-version": 1, "x-odd": 1, "x-max-length": 9 })), transient],
        "policies": [{ "vhost": "/", "name": "lazy", "pattern": "^x", "definition": { "queue-mode": "lazy", "max-length": 5 } }],
    });
    let layout = ClusterLayout { from: Some("old".to_owned()), ..ClusterLayout::default() };
    let definitions = file.to_string();
    let request = Request { conf: "gone = 1\nheartbeat = 5", accepted, ..request(&definitions, &layout) };

    let inquiry = Inquiry::new(request).unwrap();
    let older = answers(&inquiry.questions);
    let trials = inquiry.trials(&older);
    let refusals = |words: &[&str]| {
        let refusal = |trial: &Json| words.iter().any(|it| trial.to_string().contains(it));
        trials.refusals(&Answers {
            refusals: trials.questions().trials.iter().map(refusal).collect(),
            ..Answers::default()
        })
    };
    let older = OlderVersion { answers: older, refusals: refusals(&["x-odd"]), newer_build: String::new() };
    let mut of_newer = refusals(&REFUSED);
    of_newer.0.insert(Declared::Setting("gone".to_owned()));

    let request = Request { refusals: &of_newer, ..request };
    assert!(!json!(Inquiry::new(request).unwrap().questions.imports).to_string().contains("x-queue-version"));
    let mut plan = try_plan(request, |answers| answers.version = "4.3.0".to_owned()).unwrap();
    plan.upgrade = Some(plan.review_upgrade(request, &older).unwrap());
    plan
}

fn failing_subjects(plan: FailurePlan) -> Vec<String> {
    plan.upgrade.unwrap().refused.into_iter().filter(|it| it.is_harmful).flat_map(|it| it.subjects).collect()
}

#[test]
fn all_that_only_the_newer_version_refuses_is_listed() {
    assert_eq!(
        failing_subjects(upgraded(&[])),
        ["`feeds`", "`replies`", "the policy `lazy`", "`gone` of rabbitmq.conf"]
    );
}

#[test]
fn an_accepted_upgrade_cell_accepts_the_declaration_of_its_queue() {
    let accepted = AcceptedCells { queues: vec!["replies".to_owned()], pattern: None, failures: set(["upgrade"]) };
    assert!(!failing_subjects(upgraded(&[accepted])).contains(&"`replies`".to_owned()));
}

#[test]
fn no_run_has_the_refused_arguments_or_settings() {
    let plan = upgraded(&[]);
    assert!(plan.scenarios.iter().all(|scenario| !scenario.text.contains("x-queue-version")));
    assert_eq!(plan.node_files.unwrap().conf, "heartbeat = 5");
}
