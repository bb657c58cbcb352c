//! The steps of an operator on another broker than Warren. Each is a *procedure*: a list of commands and waits.
//!
//! A step's fault lasts until its procedure has ended, also past the heal. The load is extended by the time that
//! commands take. Each command runs on a separate machine, which no network fault reaches, because it stands for a
//! shell on its node's machine.

use std::{
    cell::RefCell,
    collections::{BTreeSet, VecDeque},
    mem,
    rc::Rc,
    time::Duration,
};

use ferret_events::{CloseReason, EventKind, Nanos, NodeDown, conditions::Reach, nanos};
use ferret_record::CommandRecord;
use ferret_scenario::{AdminAction, faults::runbook::RunbookLine};
use warren_platform::NodeId;

use super::{
    Nemesis,
    external::{BOOT_TIMEOUT, ExternalNodes},
    tools::{Command, NodeStatus, Operation, Service, output_excerpt},
};

/// This exceeds the time in which Erlang gives up on a silent node, with its default `net_ticktime`.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(120);
/// How long the next step waits for the exit of a node that a command has stopped.
const EXIT_TIMEOUT: Duration = Duration::from_secs(30);
/// Within this time after a command, the nodes have reported its effect on their service and their alarms.
const REPORT_DELAY: Duration = Duration::from_secs(2);
/// How often an operator tries a command that others depend on, and how long it waits in between.
const ATTEMPTS: u32 = 4;
const RETRY_DELAY: Duration = Duration::from_secs(10);

pub(super) struct Procedure {
    fault: u32,
    tasks: VecDeque<Task>,
    /// When the first task became the first.
    since: Nanos,
    running: Option<RunningCommand>,
}

enum Task {
    Run {
        site: Site,
        operation: Operation,
        on_exit: OnExit,
    },
    /// Waits for this time, before another attempt.
    Sleep(Duration),
    /// Starts a node that has no data, and so joins the cluster.
    StartEmpty(NodeId),
    AwaitJoin(NodeId),
    /// Kills a node that has left the cluster.
    Retire(NodeId),
    /// Waits for the exits that a line of a runbook has asked for. The next step may then begin.
    AwaitExits,
    /// Finds out what a line has done to the cluster.
    FindEffect(BeforeLine),
    /// Keeps the fault active until a later step returns these nodes to service.
    AwaitService(BTreeSet<NodeId>),
}

/// The cluster when a line of a runbook began.
struct BeforeLine {
    at: Nanos,
    out_of_service: BTreeSet<NodeId>,
    disturbances: u64,
}

#[derive(Clone, Copy)]
enum Site {
    Node(NodeId),
    /// The first member that is up, other than this one.
    Besides(NodeId),
    /// The first member that is up.
    Any,
}

#[derive(Clone)]
enum OnExit {
    /// The step has had its effect if the command succeeds, and ends otherwise.
    Decide,
    Ignore,
    /// The step is unfinished, with this text, if no attempt succeeds.
    Require {
        attempts: u32,
        missing: String,
    },
    Judge(RunbookLine),
}

struct RunningCommand {
    slot: u32,
    result: Rc<RefCell<Option<CommandRecord>>>,
}

enum Progress {
    Done,
    /// The load is extended meanwhile.
    Working,
    Idle,
    /// The rest of the procedure is left out.
    Failed,
}

impl Task {
    fn required(site: Site, operation: Operation, missing: String) -> Self {
        Self::Run { site, operation, on_exit: OnExit::Require { attempts: ATTEMPTS, missing } }
    }

    fn resume(node: NodeId) -> Self {
        Self::required(Site::Node(node), Operation::Resume, format!("{node} did not return to service"))
    }
}

impl Nemesis {
    pub(super) fn begin_admin_procedure(&mut self, fault: u32, node: NodeId, action: AdminAction) {
        let name = |queue: usize| self.scenario.queues[queue].name.clone();
        let decide = |site, operation| Task::Run { site, operation, on_exit: OnExit::Decide };
        let (noun, tasks) = match action {
            AdminAction::TransferLeader { queue } => {
                ("leader", vec![decide(Site::Any, Operation::TransferLeader { queue: name(queue), to: node })])
            }
            AdminAction::Grow { queue } => {
                ("group", vec![decide(Site::Any, Operation::Grow { queue: name(queue), node })])
            }
            AdminAction::Shrink { queue } => {
                ("group", vec![decide(Site::Any, Operation::Shrink { queue: name(queue), node })])
            }
            AdminAction::AddMember => ("cluster", vec![Task::StartEmpty(node), Task::AwaitJoin(node)]),
            AdminAction::RemoveMember => {
                let mut tasks = vec![decide(Site::Besides(node), Operation::Forget(node)), Task::Retire(node)];
                if self.world.is_running(self.nodes[&node]) {
                    tasks.insert(
                        0,
                        Task::Run { site: Site::Node(node), operation: Operation::Stop, on_exit: OnExit::Ignore },
                    );
                }
                ("cluster", tasks)
            }
        };
        self.impairments.effect(fault).hit_label = ("changed", noun);
        self.add_tasks(fault, tasks);
    }

    pub(super) fn begin_drain(&mut self, fault: u32, nodes: &[NodeId]) {
        let drain =
            |node: &NodeId| Task::Run { site: Site::Node(*node), operation: Operation::Drain, on_exit: OnExit::Decide };
        self.add_tasks(fault, nodes.iter().map(drain).collect());
    }

    /// A drain that has failed halfway has closed the listeners, so each node is revived.
    pub(super) fn end_drain(&mut self, fault: u32, nodes: &[NodeId]) {
        self.add_tasks(fault, nodes.iter().copied().map(Task::resume).collect());
    }

    /// RabbitMQ refuses a member that has lost its data. So the cluster first forgets it, and it joins as a new node.
    pub(super) fn begin_replacement(&mut self, fault: u32, node: NodeId) {
        let mut tasks = vec![Task::StartEmpty(node), Task::AwaitJoin(node)];
        if self.cluster_nodes() != [node] {
            let forget =
                Task::required(Site::Besides(node), Operation::Forget(node), format!("{node} was not replaced"));
            tasks.insert(0, forget);
            let missing = format!("{node} did not get its replicas back");
            tasks.push(Task::required(Site::Node(node), Operation::Restore(node), missing));
        }
        self.add_tasks(fault, tasks);
    }

    pub(super) fn begin_runbook_line(&mut self, fault: u32, node: NodeId, line: &RunbookLine) {
        let operation = Operation::Line(line.command.clone());
        let run = Task::Run { site: Site::Node(node), operation, on_exit: OnExit::Judge(line.clone()) };
        let before = BeforeLine {
            at: self.world.now(),
            out_of_service: self.nodes_out_of_service(),
            disturbances: self.outside().broker.disturbances(),
        };
        self.add_tasks(fault, vec![run, Task::AwaitExits, Task::FindEffect(before)]);
    }

    /// Returns whether a procedure has more to do than to wait for a node that a runbook has left out of service.
    pub(crate) fn has_working_procedures(&self) -> bool {
        let mut procedures = self.external.iter().flat_map(|external| &external.procedures);
        procedures.any(|procedure| !matches!(procedure.tasks.front(), Some(Task::AwaitService(_))))
    }

    pub(crate) fn has_procedures(&self) -> bool {
        self.external.as_ref().is_some_and(|external| !external.procedures.is_empty())
    }

    pub(super) fn has_procedure_for(&self, fault: u32) -> bool {
        self.external.iter().flat_map(|external| &external.procedures).any(|procedure| procedure.fault == fault)
    }

    /// Returns the faults whose procedures have not ended, and drops those.
    pub(super) fn abandon_procedures(&mut self) -> Vec<u32> {
        let procedures = self.external.iter_mut().flat_map(|external| mem::take(&mut external.procedures));
        procedures.map(|procedure| procedure.fault).collect()
    }

    /// Continues each procedure. Call it once after each tick.
    pub(crate) fn poll_procedures(&mut self) {
        let Some(external) = self.external.as_mut().filter(|external| !external.procedures.is_empty()) else { return };
        let mut is_working = false;
        let mut ended = Vec::new();
        for mut procedure in mem::take(&mut external.procedures) {
            is_working |= self.continue_procedure(&mut procedure);
            if procedure.tasks.is_empty() {
                ended.push(procedure.fault);
            } else {
                self.outside().procedures.push(procedure);
            }
        }

        ended.into_iter().for_each(|fault| self.end_step_if_over(fault));
        if is_working {
            self.delay_timeline();
        }
    }

    fn add_tasks(&mut self, fault: u32, tasks: Vec<Task>) {
        let since = self.world.now();
        let procedures = &mut self.outside().procedures;
        match procedures.iter_mut().find(|procedure| procedure.fault == fault) {
            Some(procedure) => procedure.tasks.extend(tasks),
            None => procedures.push(Procedure { fault, tasks: tasks.into(), since, running: None }),
        }
    }

    /// Returns whether the load must wait for the procedure.
    fn continue_procedure(&mut self, procedure: &mut Procedure) -> bool {
        while let Some(mut task) = procedure.tasks.pop_front() {
            match self.continue_task(procedure, &mut task) {
                Progress::Done => {}
                Progress::Failed => {
                    for task in &procedure.tasks {
                        if let Task::StartEmpty(node) = task {
                            self.start_empty(*node);
                        }
                    }
                    // The end of a drain may have been added meanwhile.
                    procedure.tasks.retain(|task| matches!(task, Task::Run { operation: Operation::Resume, .. }));
                    self.scheduler.fail_step(procedure.fault);
                }
                unfinished => {
                    procedure.tasks.push_front(task);
                    return matches!(unfinished, Progress::Working);
                }
            }
            procedure.since = self.world.now();
            self.acted = true;
        }
        false
    }

    fn continue_task(&mut self, procedure: &mut Procedure, task: &mut Task) -> Progress {
        let fault = procedure.fault;
        let waited = self.world.now().since(procedure.since).0;
        match task {
            Task::Run { site, operation, on_exit } => self.continue_command(procedure, *site, operation, on_exit),
            Task::Sleep(duration) if waited < nanos(*duration) => Progress::Working,
            Task::Sleep(_) => Progress::Done,
            Task::StartEmpty(node) => {
                self.start_empty(*node);
                Progress::Done
            }
            Task::AwaitJoin(node) => self.await_join(fault, *node, waited),
            Task::Retire(node) => {
                self.absent.insert(*node);
                let held = self.take_down(fault, &[*node], NodeDown::Stopped);
                held.into_iter().for_each(|resource| _ = self.impairments.release(fault, resource));
                Progress::Done
            }
            Task::AwaitExits if waited < nanos(EXIT_TIMEOUT) && self.has_halting_node() => Progress::Working,
            Task::AwaitExits => {
                self.scheduler.finish_step(fault);
                Progress::Done
            }
            Task::FindEffect(_) if waited < nanos(REPORT_DELAY) => Progress::Idle,
            Task::FindEffect(before) => {
                if !self.has_disturbed_cluster(fault, before) {
                    self.recorder.update_conditions(|conditions| _ = conditions.reach.insert(fault, Reach::Harmless));
                }
                procedure.tasks.push_back(Task::AwaitService(&self.nodes_out_of_service() - &before.out_of_service));
                Progress::Done
            }
            Task::AwaitService(nodes) => self.await_service(procedure, nodes),
        }
    }

    /// Returns whether a line counts as a fault. One that only sets a policy, for example, excuses nothing.
    fn has_disturbed_cluster(&mut self, fault: u32, before: &BeforeLine) -> bool {
        // A command that has timed out can still take effect. An application's connections are in another history.
        let has_timed_out = self.scheduler.fault_record(fault).commands.iter().any(|it| it.exit_code.is_none());
        let has_application = self.scenario.has_processes() && !self.scenario.has_only_helpers();
        if has_timed_out || has_application || self.outside().broker.disturbances() > before.disturbances {
            return true;
        }

        self.recorder.read(|history| {
            let mut recent = history.events.iter().rev().take_while(|event| event.at >= before.at);
            recent.any(|event| match &event.kind {
                EventKind::ChannelLost { reason, .. } => !CloseReason::parse(reason).is_voluntary(),
                _ => false,
            })
        })
    }

    fn continue_command(
        &mut self,
        procedure: &mut Procedure,
        site: Site,
        operation: &Operation,
        on_exit: &OnExit,
    ) -> Progress {
        let fault = procedure.fault;
        let Some(running) = &procedure.running else {
            return self.start_command(procedure, site, operation, on_exit);
        };
        let Some(record) = running.result.take() else { return Progress::Working };
        self.outside().busy_slots.remove(&running.slot);
        procedure.running = None;
        self.scheduler.add_command(fault, record.clone());

        // RabbitMQ also reports an error if it has removed a node that held the last replica of a queue.
        let has_removed_node = match (operation, on_exit) {
            (Operation::Forget(node), OnExit::Require { .. }) => !self.outside().broker.members().contains(node),
            _ => false,
        };
        let has_succeeded = record.exit_code == Some(0) || has_removed_node;
        let failure = format!("`{}` {}; {}", record.line, record.ending(), output_excerpt(&record));
        let effect = self.impairments.effect(fault);
        match on_exit {
            OnExit::Decide if has_succeeded => effect.hits += 1,
            OnExit::Decide => {
                effect.notes.push(failure);
                return Progress::Failed;
            }
            OnExit::Require { attempts: 1, missing } if !has_succeeded => {
                effect.notes.push(failure.clone());
                self.scheduler.set_unfinished(fault, missing.clone());
                self.scheduler.set_failure(fault, failure);
                return Progress::Failed;
            }
            OnExit::Require { attempts, missing } if !has_succeeded => {
                let on_exit = OnExit::Require { attempts: attempts - 1, missing: missing.clone() };
                procedure.tasks.push_front(Task::Run { site, operation: operation.clone(), on_exit });
                procedure.tasks.push_front(Task::Sleep(RETRY_DELAY));
            }
            OnExit::Require { .. } | OnExit::Ignore => {}
            OnExit::Judge(line) => {
                effect.hits += 1;
                effect.notes.push(format!("it {}", record.ending()));
                let step = self.scheduler.fault_record(fault).step;
                let now = self.world.now();
                if self.scheduler.is_interrupted(fault) {
                    return Progress::Done;
                }
                if !self.outside().runbook.judge(step, line, &record, now) {
                    self.scheduler.fail_step(fault);
                }
            }
        }
        Progress::Done
    }

    fn start_command(
        &mut self,
        procedure: &mut Procedure,
        site: Site,
        operation: &Operation,
        on_exit: &OnExit,
    ) -> Progress {
        let node = self.node_at(site);
        let machine = self.nodes[&node];
        // A restart ends a drain.
        if *operation == Operation::Resume && !self.is_up(node) {
            return Progress::Done;
        }

        let timeout = if let OnExit::Judge(line) = on_exit { line.timeout } else { COMMAND_TIMEOUT };
        let is_upgraded = self.world.is_upgraded(machine);
        let external = self.outside();
        let slot = (0..).find(|slot| !external.busy_slots.contains(slot)).expect("few commands run at once");
        external.busy_slots.insert(slot);
        external.command_count += 1;

        // The name is not valid in a scenario, so it cannot collide.
        let name = format!("command {}", external.command_count);
        let broker = Rc::clone(&external.broker);
        let command = Command { node, operation: operation.clone(), timeout, is_upgraded, slot };
        let result = Rc::<RefCell<Option<CommandRecord>>>::default();
        procedure.running = Some(RunningCommand { slot, result: Rc::clone(&result) });
        self.world.add_client(&name, move |platform| {
            let running = Rc::clone(&broker).run_command(platform, command.clone());
            let result = Rc::clone(&result);
            Box::pin(async move { _ = result.replace(Some(running.await)) })
        });
        self.acted = true;
        Progress::Working
    }

    fn await_join(&mut self, fault: u32, node: NodeId, waited_ns: u64) -> Progress {
        let members = self.outside().broker.members();
        if self.is_up(node) && members.contains(&node) {
            self.absent.remove(&node);
            let effect = self.impairments.effect(fault);
            effect.nodes_started += 1;
            effect.notes.push(format!("{node} joined the cluster"));
            return Progress::Done;
        }
        if self.world.has_exited(self.nodes[&node]) || waited_ns > nanos(BOOT_TIMEOUT) {
            let failure = if self.is_up(node) {
                "it has formed another cluster".to_owned()
            } else {
                self.describe_failed_boot(node)
            };
            self.scheduler.set_unfinished(fault, format!("{node} did not join the cluster"));
            self.scheduler.set_failure(fault, failure);
            return Progress::Failed;
        }
        Progress::Working
    }

    fn await_service(&mut self, procedure: &mut Procedure, nodes: &BTreeSet<NodeId>) -> Progress {
        let remaining = &self.nodes_out_of_service() & nodes;
        if remaining.is_empty() {
            return Progress::Done;
        }
        if !self.outside().may_repair {
            return Progress::Idle;
        }

        // Only the operator knows the right limit for an alarm, so that stays.
        let external = self.outside();
        for node in remaining {
            let repair = match external.broker.status(node).service {
                Service::Drained => format!("revived {node}"),
                Service::Suspended => format!("resumed the listeners of {node}"),
                Service::Stopped => format!("started RabbitMQ on {node}"),
                Service::Serving | Service::Halting => continue,
            };
            external.states.repairs.push(repair);
            procedure.tasks.push_back(Task::resume(node));
        }
        Progress::Done
    }

    fn node_at(&self, site: Site) -> NodeId {
        let excluded = match site {
            Site::Node(node) => return node,
            Site::Besides(node) => Some(node),
            Site::Any => None,
        };
        let mut members = self.cluster_nodes();
        members.retain(|node| Some(*node) != excluded);
        let up = members.iter().find(|node| self.is_up(**node));
        up.or(members.first()).copied().unwrap_or(NodeId(1))
    }

    fn is_up(&self, node: NodeId) -> bool {
        self.world.is_running(self.nodes[&node]) && self.external.as_ref().is_some_and(|it| it.broker.has_booted(node))
    }

    fn has_halting_node(&self) -> bool {
        let is_halting =
            |node| self.external.as_ref().is_some_and(|it| it.broker.status(node).service == Service::Halting);
        self.nodes.iter().any(|(node, machine)| self.world.is_running(*machine) && is_halting(*node))
    }

    /// Returns the members that run, and that do not serve or have an alarm. The checkers know those that are down.
    fn nodes_out_of_service(&self) -> BTreeSet<NodeId> {
        let is_healthy = |node| self.external.as_ref().is_none_or(|it| it.broker.status(node) == NodeStatus::HEALTHY);
        self.cluster_nodes().into_iter().filter(|node| self.is_up(*node) && !is_healthy(*node)).collect::<BTreeSet<_>>()
    }

    pub(crate) fn outside(&mut self) -> &mut ExternalNodes {
        self.external.as_mut().expect("only another broker than Warren has procedures")
    }
}
