//! Draws the faults for a scenario with processes, from the events of its run without faults.
//!
//! A step waits only for an event that happened in that run, and gets a fault that can act on the event. Some steps
//! come in pairs, where the second hits the state that the first has caused. No fault loses synced data, and no process
//! is crashed unless it restarts.

#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, time::Duration};

use rand::RngExt;
use rand_pcg::Pcg64;

use super::{
    Swarm,
    application::{self, ClusterFault},
    sampling::Sampling,
};
use crate::{
    MessageCounter::{self, Acked, Confirmed, Delivered, Published},
    Scenario, Spread,
    application::{
        AimedStep, ApplicationTrigger, FrameTrigger, LOSS_SCALE, LinkFault, Moment, Process, ProcessAction,
        ProcessFault::{self, *},
        ProtocolTrigger, RequestFilter, RequestPart, RequestTrigger, Restart, Role,
    },
    scenario_file::ScenarioFile,
};

const STREAM: u128 = 0x6169_6d65_645f_5f5f;
/// The limit on each of the three kinds of steps.
const STEPS_MAX: u64 = 100;
/// Each seed takes one of these as its longest fault, in milliseconds, or else the swarm's own limit.
const SCALES: [u64; 3] = [1_000, 8_000, 45_000];
/// A client may publish again at once after each nack, so a longer period of nacks only costs time.
const NACKS_MAX: u64 = 3_000;
/// Every reconnect has at least this many set-up frames.
const RECONNECT_FRAMES_MIN: u64 = 4;

/// The counts of events in a run without faults. The keys are names of groups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Survey {
    pub events: BTreeMap<(String, MessageCounter), u64>,
    /// The number of set-up frames.
    pub frames: BTreeMap<String, u64>,
    pub requests: Vec<RequestSpan>,
    /// The time from the start of the load until the last event.
    pub busy: Duration,
}

/// The requests of one group to another during the load, by their numbers since the start of the run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestSpan {
    pub client: String,
    pub server: String,
    pub first: u64,
    pub last: u64,
}

/// A fault that can act on an event of a process.
#[derive(Clone, Copy)]
struct Aim<'a> {
    process: &'a Process,
    fault: ProcessFault,
    kind: MessageCounter,
    /// The number of such events.
    count: u64,
}

/// Returns whether the swarm allows a fault that only this version draws.
pub(super) fn can_draw(scenario: &Scenario, swarm: &Swarm) -> bool {
    let is_possible = |process: &Process, fault: ProcessFault| match fault {
        Link(_) => scenario.application.links != Some(false),
        _ => weight(process, fault) > 0,
    };
    let mut processes = scenario.application.processes.iter();
    swarm.is_aimed && processes.any(|it| swarm.process_faults.iter().any(|fault| is_possible(it, *fault)))
}

/// Returns the text of the scenario with the steps of `seed`.
pub(super) fn draw(scenario: &Scenario, swarm: &Swarm, survey: &Survey, seed: u64) -> ScenarioFile {
    let mut rng = Pcg64::new(seed.into(), STREAM);
    let shortest = millis(swarm.lasts.min);
    let limit = millis(swarm.aimed_lasts_max);
    let scales = SCALES.into_iter().filter(|scale| (4 * shortest..limit).contains(scale));
    let longest = rng.one_of(&Vec::from_iter(scales.chain([limit]))).unwrap_or(limit);
    // Each seed leaves out some kinds, which could otherwise hide the effect of the others.
    let enabled = swarm.process_faults.iter().copied().filter(|_| !rng.one_in(3)).collect();
    let mut draw = Draw { rng, scenario, survey, allowed: &swarm.process_faults, enabled, shortest, longest };

    let load = millis(scenario.run.duration).min(millis(survey.busy).max(1_000));
    let most = ((swarm.intensity * load as f64 / 60_000.0) as u64).clamp(1, STEPS_MAX);
    let mut aimed = draw.process_steps(most);
    aimed.extend(draw.link_steps());
    let mut steps: Vec<String> = aimed.iter().map(AimedStep::to_swarm_entries).collect();

    let of_cluster = application::cluster_faults(scenario, swarm);
    let count = draw.rng.random_range(u64::from(steps.is_empty())..=most);
    for _ in 0..count.min(application::cluster_steps_max(scenario)) {
        steps.extend(draw.rng.one_of(&of_cluster).map(|fault| draw.cluster_step(fault, load)));
    }

    // A run in which no fault has an effect fails, and a cut at an event always has one.
    let certain = draw.aims(&[Reset, Kill]);
    let certain: Vec<Aim<'_>> = certain.into_iter().filter(|aim| draw.allowed.contains(&aim.fault)).collect();
    if let Some(aim) = draw.rng.one_of(&certain) {
        steps.extend(draw.episode(aim).iter().map(AimedStep::to_swarm_entries));
    }
    application::write(scenario, swarm, seed, &steps)
}

/// Returns how likely the fault is for the process, relative to the other faults.
fn weight(process: &Process, fault: ProcessFault) -> usize {
    match fault {
        _ if process.role == Role::Helper || process.faults == Some(false) => 0,
        Kill | Stop | Deploy if process.restart == Restart::Never => 0,
        Kill => 6,
        Reset => 3,
        _ => 1,
    }
}

/// Returns the kinds of events at which the fault has an effect.
fn kinds(fault: ProcessFault) -> &'static [MessageCounter] {
    match fault {
        LoseConfirm | Forget => &[Confirmed, Acked],
        LoseAck => &[Acked],
        Nack | DelayPublish | Block => &[Published],
        Cancel | ConsumerTimeout | DiskStall | Deploy => &[Delivered],
        Link(_) | PowerLoss | FailDns | ChangeDns | ClientReset => &[],
        Kill | Stop | Pause | Restart | Reset | Churn | BlackHole | Refuse | CloseOnAccept => &MessageCounter::ALL,
    }
}

fn millis(duration: Duration) -> u64 {
    duration.as_millis() as u64
}

struct Draw<'a> {
    rng: Pcg64,
    scenario: &'a Scenario,
    survey: &'a Survey,
    /// The faults that the swarm allows, and those of them that this seed uses.
    allowed: &'a [ProcessFault],
    enabled: Vec<ProcessFault>,
    /// The bounds of a fault's duration, in milliseconds.
    shortest: u64,
    longest: u64,
}

impl<'a> Draw<'a> {
    fn count(&self, process: &Process, kind: MessageCounter) -> u64 {
        self.survey.events.get(&(process.name.clone(), kind)).copied().unwrap_or(0)
    }

    /// Lists the ways to aim these faults, a likelier one several times.
    fn aims(&self, faults: &[ProcessFault]) -> Vec<Aim<'a>> {
        let mut aims = Vec::new();
        for process in &self.scenario.application.processes {
            // A replacement gets another port, at which the clients of a server would not find it.
            let has_clients = self.survey.requests.iter().any(|span| span.server == process.name);
            let is_server = has_clients || self.scenario.application.links == Some(false);
            for &fault in faults {
                let fits = |aim: &Aim<'_>| match fault {
                    Nack | DelayPublish => self.count(process, Confirmed) > 0,
                    LoseConfirm => aim.kind == Confirmed,
                    Deploy => !is_server,
                    _ => true,
                };
                let all =
                    kinds(fault).iter().map(|&kind| Aim { process, fault, kind, count: self.count(process, kind) });
                let possible: Vec<Aim<'a>> = all.filter(|aim| aim.count > 0 && fits(aim)).collect();
                let copies = weight(process, fault) * MessageCounter::ALL.len();
                aims.extend(possible.iter().cycle().take(copies));
            }
        }
        aims
    }

    fn process_steps(&mut self, most: u64) -> Vec<AimedStep> {
        let mut aims = self.aims(&self.enabled);
        if aims.is_empty() {
            aims = self.aims(self.allowed);
        }
        let most = (most + 2 * self.survey.frames.len() as u64).min(STEPS_MAX);
        let mut steps = Vec::new();
        for _ in 0..self.rng.random_range(1..=most) {
            steps.extend(self.rng.one_of(&aims).into_iter().flat_map(|aim| self.episode(aim)));
        }
        steps
    }

    /// Returns the step of `aim`, and sometimes a second one that hits the process meanwhile.
    fn episode(&mut self, Aim { process, fault, kind, count }: Aim<'_>) -> Vec<AimedStep> {
        let moment = match fault {
            LoseConfirm | LoseAck | Nack | DelayPublish | Block => Moment::Before,
            Cancel | ConsumerTimeout | DiskStall | Deploy | Forget => Moment::After,
            _ => self.rng.pick([Moment::Before, Moment::After]),
        };
        let mut trigger = ProtocolTrigger::after(kind, self.rng.random_range(1..=count));
        trigger.filter.process = Some(process.name.clone());

        let may_be_late = moment == Moment::After && !matches!(fault, ConsumerTimeout | DiskStall);
        let delay = if may_be_late && self.rng.one_in(3) { Some(self.delay(99)) } else { None };
        let lasts = match fault {
            Kill => None,
            Nack => self.rng.coin().then(|| self.duration().min(NACKS_MAX)),
            Deploy => self.rng.coin().then(|| self.duration()),
            _ => fault.accepts_for().then(|| self.duration()),
        };
        let first = AimedStep {
            trigger: ApplicationTrigger::Message(ProtocolTrigger { moment, ..trigger.clone() }),
            delay,
            action: ProcessAction::new(fault, &process.name).into(),
            lasts: lasts.map(Duration::from_millis),
            outlasts_load: true,
            max_retries: None,
        };
        if !self.allowed.contains(&Reset) || !self.rng.coin() {
            return vec![first];
        }

        let reset = ProcessAction::new(Reset, &process.name);
        let second = match (fault, lasts) {
            (Block | DelayPublish | DiskStall, Some(lasts)) => AimedStep {
                delay: Some(self.delay(lasts / 2)),
                ..AimedStep::new(ApplicationTrigger::Message(trigger), reset)
            },
            (Reset | Refuse | LoseAck | LoseConfirm, _) => {
                AimedStep::new(ApplicationTrigger::Frame(self.in_reconnect(process)), reset)
            }
            _ => return vec![first],
        };
        vec![first, second]
    }

    /// Draws a delay of up to `longest` milliseconds.
    fn delay(&mut self, longest: u64) -> Duration {
        let longest = longest.min(millis(self.scenario.run.duration).saturating_sub(1));
        Duration::from_millis(if longest == 0 { 0 } else { self.rng.log_uniform(1, longest) })
    }

    /// Returns a trigger at a set-up frame that the run without faults did not have.
    fn in_reconnect(&mut self, process: &Process) -> FrameTrigger {
        let known = self.survey.frames.get(&process.name).copied().unwrap_or(0);
        let of_one = (known / u64::from(process.count)).max(RECONNECT_FRAMES_MIN);
        let nth = known + self.rng.log_uniform(1, of_one);
        FrameTrigger { moment: Moment::Before, nth, process: Some(process.name.clone()), name: None }
    }

    fn link_steps(&mut self) -> Vec<AimedStep> {
        let processes = &self.scenario.application.processes;
        let find = |name: &str| processes.iter().find(|process| process.name == name);
        let mut links = Vec::new();
        for span in &self.survey.requests {
            let Some((client, server)) = find(&span.client).zip(find(&span.server)) else { continue };
            let serves = self.survey.requests.iter().any(|other| other.server == client.name);
            let works = serves || self.survey.frames.contains_key(&client.name);
            let is_driver = client.role == Role::Load || (client.restart == Restart::Never && !works);
            if client.allows_faults_to(server) && client.faults.unwrap_or(!is_driver) {
                links.push((span, [client, server]));
            }
        }
        let weight = |fault: &ProcessFault| match fault {
            Link(fault) if fault.targets_request() => 3,
            Link(_) => 1,
            Kill => 4,
            _ => 0,
        };
        let weighted = |faults: &[ProcessFault]| -> Vec<ProcessFault> {
            faults.iter().flat_map(|fault| std::iter::repeat_n(*fault, weight(fault))).collect()
        };
        let faults =
            Some(weighted(&self.enabled)).filter(|it| !it.is_empty()).unwrap_or_else(|| weighted(self.allowed));
        let mut steps = Vec::new();
        for _ in 0..self.rng.random_range(1..=(2 * links.len() as u64).clamp(1, STEPS_MAX)) {
            if let Some(((span, ends), fault)) = self.rng.one_of(&links).zip(self.rng.one_of(&faults)) {
                steps.extend(self.link_step(span, ends, fault));
            }
        }
        steps
    }

    fn link_step(
        &mut self,
        span: &RequestSpan,
        [client, server]: [&Process; 2],
        fault: ProcessFault,
    ) -> Option<AimedStep> {
        let mut part = RequestPart::Request;
        let mut lasts = fault.lasts_in_swarm();
        let action = if let Link(fault) = fault {
            let mut action = ProcessAction::on_link(fault, &client.name, &server.name);
            let latency = Spread { min: Duration::from_millis(20), max: Duration::from_millis(200) };
            action.link.latency = (fault == LinkFault::Latency).then_some(latency);
            action.link.loss = (fault == LinkFault::Loss).then_some(LOSS_SCALE / 5);
            action
        } else {
            let victim = self.rng.pick([client, server]);
            part = self.rng.pick([RequestPart::Request, RequestPart::Reply]);
            lasts = victim.name == server.name && self.rng.coin();
            (victim.restart != Restart::Never).then(|| ProcessAction::new(fault, &victim.name))?
        };
        let filter = RequestFilter { process: Some(client.name.clone()), to: Some(server.name.clone()), name: None };
        let nth = self.rng.random_range(span.first..=span.last);
        let trigger = RequestTrigger { moment: Moment::Before, part, nth, filter };
        let lasts = lasts.then(|| Duration::from_millis(self.duration()));
        Some(AimedStep { lasts, outlasts_load: true, ..AimedStep::new(ApplicationTrigger::Request(trigger), action) })
    }

    /// The step begins in the first three quarters of `load`, so that the fault has time to act.
    fn cluster_step(&mut self, fault: ClusterFault, load: u64) -> String {
        // `AMQP_URL` names the first node.
        let table = fault.table.replace("NODE", self.rng.pick(["\"n1\"", "\"any\""]));
        let at = self.rng.random_range(0..=load * 3 / 4);
        let lasts = fault.has_duration.then(|| self.duration());
        format!("at = \"{at}ms\", {} = {{ {table} }}{}", fault.key, duration_keys(lasts))
    }

    fn duration(&mut self) -> u64 {
        self.rng.log_uniform(self.shortest, self.longest.max(self.shortest))
    }
}

fn duration_keys(millis: Option<u64>) -> String {
    millis.map(|millis| format!(", for = \"{millis}ms\", outlasts-load = true")).unwrap_or_default()
}
