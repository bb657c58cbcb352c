//! Turns the programs that have differed once into differences that are certain, short and named.
//!
//! Nothing is masked by its name. An observation is left out only if it varies between runs of the older release, or
//! if it is the order of messages that have raced into a queue.

use std::collections::BTreeMap;

use ferret_reports::{BehaviourDifference, DifferenceRank, DifferenceStanding, FailureRate};
use ferret_run::programs::{ObservedKind, Program, Transcript, Verb};
use serde::{Deserialize, Serialize};

use super::{
    features::{Features, common_cause, features, name},
    releases::{Releases, Side, chance_of_excess},
    shrink::shrink,
    symptom::{RACE_OF_PATHS, Symptom, symptoms},
};

/// A gate tests a few hundred observations that vary, so fewer than one gate in 200 has a false difference. Ten runs
/// on each side reach this if the outcomes never vary.
const CHANCE_MAX: f64 = 1e-5;
/// These decide a difference that occurs in about two of five runs.
const RUNS_MAX: u64 = 40;
/// A race that differs in fewer runs than one in this many cannot be distinguished from chance.
const RARITY_MAX: u64 = 7;
/// Each costs about as much as a hundred programs. The further programs of an effect are reported together.
const SHRINKS_PER_EFFECT: usize = 12;

/// A program whose two runs have differed. It ends with the step that differed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Suspect {
    pub effect: String,
    rank: DifferenceRank,
    #[serde(flatten)]
    pub program: Program,
}

/// A difference, with what its files need.
#[derive(Clone, Debug)]
pub struct Finding {
    pub difference: BehaviourDifference,
    pub program: Program,
    pub older_log: Vec<String>,
    pub newer_log: Vec<String>,
}

#[derive(Default)]
pub struct Investigation {
    pub findings: Vec<Finding>,
    pub varying: u64,
    pub unrepeated: u64,
}

enum Repeated {
    Differs(Box<Finding>),
    Varies,
    Unrepeated,
}

/// The result of running programs once on each release.
#[derive(Default, Serialize, Deserialize)]
pub struct FirstRuns {
    pub programs: u64,
    /// The messages that the older release has delivered. Two releases that deliver nothing would agree too.
    pub deliveries: u64,
    pub suspects: Vec<Suspect>,
}

/// Runs each program once on each release.
///
/// # Errors
/// If a release cannot run programs.
pub fn compare_once<R: Releases>(programs: &[Program], releases: &mut R) -> Result<FirstRuns, R::Error> {
    let mut result = FirstRuns { programs: programs.len() as u64, ..FirstRuns::default() };
    for program in programs {
        let (found, older) = run_both(program, releases)?;
        let observed = older.steps.iter().flat_map(BTreeMap::values).flatten();
        result.deliveries += observed.filter(|it| it.kind == ObservedKind::Message).count() as u64;
        for symptom in found {
            result.suspects.push(Suspect {
                program: up_to(program, &symptom),
                effect: symptom.effect,
                rank: symptom.rank,
            });
        }
    }
    Ok(result)
}

/// Decides the suspects of one effect.
///
/// The shortest is shrunk first. It then stands for each suspect that has all its features.
///
/// # Errors
/// If a release cannot run programs.
pub fn investigate<R: Releases>(mut suspects: Vec<&Suspect>, releases: &mut R) -> Result<Investigation, R::Error> {
    suspects.sort_by_key(|suspect| (suspect.program.setup, suspect.program.steps.len()));

    let mut result = Investigation::default();
    let mut groups: Vec<Group> = Vec::new();
    let mut shrinks = 0;
    for Suspect { effect, rank, program } in suspects {
        if effect == RACE_OF_PATHS {
            result.varying += 1;
            continue;
        }

        let own = features(program, *rank);
        if let Some(group) = groups.iter_mut().find(|group| group.needed.is_subset(&own)) {
            group.finding.difference.programs += 1;
            continue;
        }

        let may_shrink = shrinks < SHRINKS_PER_EFFECT;
        match decide(effect, program, may_shrink, releases)? {
            Repeated::Varies => result.varying += 1,
            Repeated::Unrepeated => result.unrepeated += 1,
            Repeated::Differs(mut finding) if !may_shrink => {
                finding.difference.name = format!("{effect}:others");
                groups.push(Group { finding: *finding, needed: Features::new() });
            }
            Repeated::Differs(mut finding) => {
                shrinks += 1;
                // Shrinking can add a feature: a queue without its type is a classic one.
                let needed = &features(&finding.program, *rank) & &own;
                finding.difference.name = name(effect, &needed);
                add_to_groups(&mut groups, effect, Group { finding: *finding, needed });
            }
        }
    }

    result.findings = groups.into_iter().map(|group| group.finding).collect();
    Ok(result)
}

/// A difference, and the features that its programs have in common.
struct Group {
    finding: Finding,
    needed: Features,
}

/// Joins `new` with a group of the same cause. A loss, a crash or a hang joins only one that has all its features.
fn add_to_groups(groups: &mut Vec<Group>, effect: &str, new: Group) {
    let difference = &new.finding.difference;
    let cause_with = |group: &Group| match difference.rank {
        _ if group.finding.difference.standing != difference.standing => None,
        _ if new.needed.is_subset(&group.needed) => Some(new.needed.clone()),
        DifferenceRank::Outcome => common_cause(&group.needed, &new.needed),
        _ => None,
    };
    let Some((index, needed)) = groups.iter().enumerate().find_map(|(index, it)| Some((index, cause_with(it)?))) else {
        return groups.push(new);
    };

    let known = groups.remove(index).finding;
    let programs = known.difference.programs + difference.programs;
    let is_shorter = new.finding.program.steps.len() < known.program.steps.len();
    let (mut finding, other) = if is_shorter { (new.finding, known) } else { (known, new.finding) };
    finding.difference.name = name(effect, &needed);
    finding.difference.programs = programs;
    finding.difference.variants.push(other.difference.steps);
    finding.difference.variants.extend(other.difference.variants);
    add_to_groups(groups, effect, Group { finding, needed });
}

/// Returns each difference of a program as it is.
///
/// # Errors
/// If a release cannot run programs.
pub fn replay<R: Releases>(program: &Program, releases: &mut R) -> Result<Vec<Finding>, R::Error> {
    let mut found: Vec<Symptom> = Vec::new();
    for _ in 0..2 * RARITY_MAX {
        let (more, _) = run_both(program, releases)?;
        let is_known = |symptom: &Symptom| found.iter().any(|known| known.effect == symptom.effect);
        found.extend(Vec::from_iter(more.into_iter().filter(|symptom| !is_known(symptom))));
    }

    let mut findings = Vec::new();
    for symptom in found.iter().filter(|symptom| symptom.effect != RACE_OF_PATHS) {
        if let Repeated::Differs(finding) = repeat(&up_to(program, symptom), symptom, releases)? {
            findings.push(*finding);
        }
    }
    Ok(findings)
}

fn decide<R: Releases>(
    effect: &str,
    program: &Program,
    may_shrink: bool,
    releases: &mut R,
) -> Result<Repeated, R::Error> {
    // Most suspects are races. A few runs show that, before a shrink would spend many.
    const TRIES: usize = 3;

    let mut again = None;
    for _ in 0..TRIES {
        again = find(effect, program, releases)?;
        if again.is_some() {
            break;
        }
    }
    let Some((symptom, older)) = again else { return Ok(Repeated::Unrepeated) };
    for _ in 1..TRIES {
        if symptom.value(&releases.run(Side::Older, program)?) != symptom.value(&older) {
            return Ok(Repeated::Varies);
        }
    }

    let whole = up_to(program, &symptom);
    if may_shrink {
        let mut last = symptom.clone();
        let short = shrink(whole.clone(), |candidate| {
            let Some((symptom, _)) = find(effect, candidate, releases)? else { return Ok(None) };
            last = symptom;
            Ok(Some(up_to(candidate, &last)))
        })?;

        // A shrink can end at a race that has the same effect.
        let result = repeat(&short, &last, releases)?;
        if matches!(result, Repeated::Differs(_)) || short == whole {
            return Ok(result);
        }
    }
    repeat(&whole, &symptom, releases)
}

/// Runs a program on both releases until chance is ruled out, or the older release varies.
fn repeat<R: Releases>(program: &Program, symptom: &Symptom, releases: &mut R) -> Result<Repeated, R::Error> {
    let first = releases.run(Side::Older, program)?;
    if !symptom.has_place_in(&first) {
        return Ok(Repeated::Varies);
    }
    let expected = symptom.value(&first);

    // How a node batches a burst depends on the length of its code paths. That is equal in all runs of one build, so
    // repeats cannot show this race. If the batches matter, the program is decided without them.
    if let Some(paced) = without_bursts(program)
        && symptom.value(&releases.run(Side::Older, &paced)?) != expected
    {
        return Ok(match repeat(&paced, symptom, releases)? {
            Repeated::Unrepeated => Repeated::Varies,
            decided => decided,
        });
    }

    let mut differing = FailureRate::default();
    let mut example = None;
    let standing = loop {
        if symptom.value(&releases.run(Side::Older, program)?) != expected {
            return Ok(Repeated::Varies);
        }
        let newer = releases.run(Side::Newer, program)?;
        differing.runs += 1;
        if symptom.value(&newer) != expected {
            differing.failed += 1;
            example.get_or_insert(newer);
        }

        if chance_of_excess(differing, FailureRate { failed: 0, ..differing }) <= CHANCE_MAX {
            break DifferenceStanding::New;
        }
        if (differing.failed + 1) * RARITY_MAX < differing.runs {
            return Ok(Repeated::Unrepeated);
        }
        if differing.runs == RUNS_MAX {
            break DifferenceStanding::Undecided;
        }
    };

    let newer = example.expect("a run has differed");
    let difference = BehaviourDifference {
        name: name(&symptom.effect, &features(program, symptom.rank)),
        rank: symptom.rank,
        standing,
        cluster: program.setup.name().to_owned(),
        steps: program.steps.iter().map(ToString::to_string).collect(),
        subject: symptom.subject(&first),
        older: symptom.outcome(&first),
        newer: symptom.outcome(&newer),
        variants: Vec::new(),
        programs: 1,
        runs: differing.runs,
        differing_runs: differing.failed,
        file: String::new(),
        replay: String::new(),
    };
    let finding = Finding { difference, program: program.clone(), older_log: first.log, newer_log: newer.log };
    Ok(Repeated::Differs(Box::new(finding)))
}

/// Returns the program with a gap between the messages of each burst, or `None` if it has no burst.
fn without_bursts(program: &Program) -> Option<Program> {
    /// This is longer than the jitter of the network and a few fsyncs, so a queue gets the messages one by one.
    const GAP_MILLIS: u64 = 20;

    let mut paced = program.clone();
    for step in paced.steps.iter_mut().filter(|step| step.verb == Verb::Publish && step.has("count")) {
        step.options.entry("gap-ms".to_owned()).or_insert(GAP_MILLIS.into());
    }
    (paced != *program).then_some(paced)
}

/// Also returns the run of the older release.
fn run_both<R: Releases>(program: &Program, releases: &mut R) -> Result<(Vec<Symptom>, Transcript), R::Error> {
    let older = releases.run(Side::Older, program)?;
    let newer = releases.run(Side::Newer, program)?;
    Ok((symptoms(program, &older, &newer), older))
}

fn find<R: Releases>(
    effect: &str,
    program: &Program,
    releases: &mut R,
) -> Result<Option<(Symptom, Transcript)>, R::Error> {
    let (found, older) = run_both(program, releases)?;
    Ok(found.into_iter().find(|symptom| symptom.effect == effect).map(|symptom| (symptom, older)))
}

fn up_to(program: &Program, symptom: &Symptom) -> Program {
    Program { setup: program.setup, steps: program.steps.iter().take(symptom.step + 1).cloned().collect() }
}
