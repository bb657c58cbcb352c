//! Faults on a *link*: the TCP connections between two of the application's processes. Five of them act on one request,
//! and five on all data of the link.

use std::{ops::Range, time::Duration};

use ferret_record::FaultKind;
use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    DnsOptions, Moment, ProcessAction, ProcessFault, RequestPart, RequestTrigger,
    faults::{Descriptor, INSTANT, LASTING},
    request::RequestFilter,
};
use crate::{
    Spread,
    faults::{Fault, format_duration},
    step_table::StepTable,
    steps::StepChecker,
    values::{At, DurationRangeText, Field, Name, names},
    write::{quoted, times},
};

/// [`LinkOptions::loss`] counts in parts of this.
pub const LOSS_SCALE: u32 = 1_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
pub enum LinkFault {
    LoseRequest,
    LoseReply,
    DelayReply,
    FailRequest,
    Hold,
    Partition,
    BlackHole,
    Reset,
    Latency,
    Loss,
}

/// An error with which a server may answer a correct request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
pub enum RequestError {
    Deadlock,
    Shutdown,
    Loading,
    Unavailable,
    TooManyRequests,
}

/// The settings of a [`LinkFault`]. The action's `process` is the client, or one end of the link.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct LinkOptions {
    /// The server, or the other end of the link.
    pub peer: Option<String>,
    /// The name of the request.
    pub name: Option<String>,
    /// `None` chooses the first error that the request's protocol has.
    pub error: Option<RequestError>,
    pub latency: Option<Spread<Duration>>,
    /// The probability that a packet is lost, in parts of [`LOSS_SCALE`].
    pub loss: Option<u32>,
}

impl RequestError {
    pub const ALL: [Self; 5] =
        [Self::Deadlock, Self::Shutdown, Self::Loading, Self::Unavailable, Self::TooManyRequests];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Deadlock => "deadlock",
            Self::Shutdown => "shutdown",
            Self::Loading => "loading",
            Self::Unavailable => "unavailable",
            Self::TooManyRequests => "too-many-requests",
        }
    }

    /// Returns the status of the reply, as a diagram shows it.
    pub fn status(self) -> &'static str {
        match self {
            Self::Deadlock => "deadlock",
            Self::Shutdown => "shutdown error",
            Self::Loading => "LOADING",
            Self::Unavailable => "503",
            Self::TooManyRequests => "429",
        }
    }

    /// Describes the error as the object of "answers with".
    pub fn describe(self) -> &'static str {
        match self {
            Self::Deadlock => "a deadlock",
            Self::Shutdown => "a shutdown error",
            Self::Loading | Self::Unavailable | Self::TooManyRequests => self.status(),
        }
    }
}

const NO_REQUEST: &str = "no such request was made";
const NO_REPLY: &str = "no such request was answered";
const NO_DATA: &str = "the two processes exchanged no data";

impl LinkFault {
    pub const ALL: [Self; 10] = {
        use LinkFault::*;
        [LoseRequest, LoseReply, DelayReply, FailRequest, Hold, Partition, BlackHole, Reset, Latency, Loss]
    };

    /// Returns whether the fault acts on one request, as opposed to all data of a link.
    pub fn targets_request(self) -> bool {
        matches!(self, Self::LoseRequest | Self::LoseReply | Self::DelayReply | Self::FailRequest | Self::Hold)
    }

    pub(super) fn descriptor(self) -> &'static Descriptor {
        match self {
            Self::LoseRequest => &Descriptor {
                fault: Fault { kind: FaultKind::LoseRequest, no_effect: NO_REQUEST, ..INSTANT },
                verb: "lose",
                summary: "the connection breaks before the request reaches the server",
            },
            Self::LoseReply => &Descriptor {
                fault: Fault { kind: FaultKind::LoseReply, no_effect: NO_REPLY, ..INSTANT },
                verb: "lose the reply to",
                summary: "the request takes effect, and the connection breaks before its reply arrives",
            },
            Self::DelayReply => &Descriptor {
                fault: Fault { kind: FaultKind::DelayReply, no_effect: NO_REPLY, ..LASTING },
                verb: "delay the reply to",
                summary: "the request takes effect, and its reply waits until the step ends or the client gives up",
            },
            Self::FailRequest => &Descriptor {
                fault: Fault { kind: FaultKind::FailRequest, no_effect: "no request could get this error", ..LASTING },
                verb: "fail",
                summary: "the request, or with `for` each one, has no effect and gets an error that the server may give",
            },
            Self::Hold => &Descriptor {
                fault: Fault { kind: FaultKind::Hold, no_effect: NO_REQUEST, ..LASTING },
                verb: "hold",
                summary: "the request waits until the step ends, while other connections go on",
            },
            Self::Partition => &Descriptor {
                fault: Fault { kind: FaultKind::LinkPartition, no_effect: NO_DATA, ..LASTING },
                verb: "partition",
                summary: "no data passes between the two processes, and attempts to connect get no answer",
            },
            Self::BlackHole => &Descriptor {
                fault: Fault { kind: FaultKind::LinkBlackHole, no_effect: NO_DATA, ..LASTING },
                verb: "stall",
                summary: "no data passes between the two processes, but attempts to connect succeed",
            },
            Self::Reset => &Descriptor {
                fault: Fault {
                    kind: FaultKind::LinkReset,
                    no_effect: "the two processes had no connection",
                    ..INSTANT
                },
                verb: "reset",
                summary: "the connections between the two processes are reset",
            },
            Self::Latency => &Descriptor {
                fault: Fault { kind: FaultKind::LinkLatency, no_effect: NO_DATA, ..LASTING },
                verb: "add latency to",
                summary: "data between the two processes is delayed, in each direction",
            },
            Self::Loss => &Descriptor {
                fault: Fault { kind: FaultKind::LinkLoss, no_effect: "no packet was lost", ..LASTING },
                verb: "lose packets on",
                summary: "a share of the packets is lost, and each loss delays its stream as a retransmission does",
            },
        }
    }

    /// Returns the action for the example in the manual.
    pub(super) fn example(self) -> ProcessAction {
        let mut action = ProcessAction::on_link(self, "billing", "postgres");
        match self {
            Self::LoseRequest | Self::LoseReply | Self::DelayReply | Self::Hold => {
                action.link.name = Some("COMMIT".to_owned());
            }
            Self::FailRequest => action.link.error = Some(RequestError::Deadlock),
            Self::Latency => action.link.latency = Some(Spread::exactly(Duration::from_millis(200))),
            Self::Loss => action.link.loss = Some(LOSS_SCALE / 5),
            Self::Partition | Self::BlackHole | Self::Reset => {}
        }
        action
    }
}

impl ProcessAction {
    /// Returns a fault of the request at which its step's trigger fires.
    pub fn on_request(fault: LinkFault) -> Self {
        Self {
            fault: ProcessFault::Link(fault),
            process: None,
            queue: None,
            every: None,
            link: LinkOptions::default(),
            dns: DnsOptions::default(),
        }
    }

    pub fn on_link(fault: LinkFault, process: &str, peer: &str) -> Self {
        let link = LinkOptions { peer: Some(peer.to_owned()), ..LinkOptions::default() };
        Self { process: Some(process.to_owned()), link, ..Self::on_request(fault) }
    }

    /// Returns the requests that a fault of one request can hit.
    pub fn request_filter(&self) -> RequestFilter {
        RequestFilter { process: self.process.clone(), to: self.link.peer.clone(), name: self.link.name.clone() }
    }

    /// Describes the target of a link's fault: "the next COMMIT of billing to postgres".
    pub(super) fn describe_link(&self, fault: LinkFault, lasts: Option<Duration>) -> String {
        if !fault.targets_request() {
            let [one, other] = [&self.process, &self.link.peer].map(|name| name.as_deref().unwrap_or_default());
            return format!("the link between {one} and {other}");
        }
        let filter = self.request_filter();
        let error = self.link.error.map(|error| format!(" with {}", error.describe())).unwrap_or_default();
        let which = if fault == LinkFault::FailRequest && lasts.is_some() { "each" } else { "the next" };
        match filter == RequestFilter::default() {
            true => format!("{which} request{error}"),
            false => format!("{which} {}{}{error}", filter.noun(), filter.describe_ends()),
        }
    }

    /// Describes a fault of the very request at which its step begins: "hold COMMIT 2 of billing to postgres for 1s".
    pub fn describe_at(&self, trigger: &RequestTrigger, lasts: Option<Duration>) -> Option<String> {
        let ProcessFault::Link(fault) = self.fault else { return None };
        let hits_several = fault == LinkFault::FailRequest && lasts.is_some();
        let hits_it = fault.targets_request()
            && !hits_several
            && trigger.moment == Moment::Before
            && self.request_filter() == RequestFilter::default();
        let request = RequestTrigger { part: RequestPart::Request, ..trigger.clone() }.describe();
        let error = self.link.error.map(|error| format!(" with {}", error.describe())).unwrap_or_default();
        let lasts = lasts.map(|lasts| format!(" for {}", format_duration(lasts))).unwrap_or_default();
        hits_it.then(|| format!("{} {request}{error}{lasts}", fault.descriptor().verb))
    }

    pub(super) fn link_fields(&self, fault: LinkFault) -> Vec<(&'static str, Option<String>)> {
        let LinkOptions { peer, error, latency, loss, .. } = &self.link;
        if fault.targets_request() {
            let error = ("error", error.map(|error| quoted(error.name())));
            return self.request_filter().fields().into_iter().chain([error]).collect();
        }
        let ends: Vec<String> = [&self.process, peer].into_iter().flatten().map(|name| quoted(name)).collect();
        let share = loss.map(|loss| format!("{:?}", f64::from(loss) / f64::from(LOSS_SCALE)));
        vec![("between", Some(format!("[{}]", ends.join(", ")))), ("add", latency.map(times)), ("share", share)]
    }
}

/// The request to hit. If the step begins `before` a matching request or its reply, it is that one, and otherwise the
/// next.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) struct RequestTable {
    /// The client, a process of `[[processes]]`. Default: any.
    process: Field<String>,
    /// The server, a process of `[[processes]]`. Default: any.
    to: Field<String>,
    /// The name of the request or its first word, such as `COMMIT`, `UPDATE` or `POST /charges`. Default: any.
    name: Field<String>,
}

/// The request to fail. If the step begins `before` a matching request, it is that one, and otherwise the next.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) struct FailRequestTable {
    /// The client, a process of `[[processes]]`. Default: any.
    process: Field<String>,
    /// The server, a process of `[[processes]]`. Default: any.
    to: Field<String>,
    /// The name of the request or its first word, such as `COMMIT`, `UPDATE` or `POST /charges`. Default: any.
    name: Field<String>,
    /// `deadlock` or `shutdown` for SQL, `loading` for Redis, `unavailable` (503) or `too-many-requests` (429) for
    /// HTTP. Default: the first that fits the request.
    error: Field<Name<names::RequestErrorName>>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["between"]))]
pub(crate) struct LinkTable {
    /// Two processes of `[[processes]]`, in any order.
    #[schemars(extend("examples" = [["billing", "postgres"]]))]
    between: Field<Vec<At<String>>>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["between", "add"]))]
pub(crate) struct LinkLatencyTable {
    /// Two processes of `[[processes]]`, in any order.
    #[schemars(extend("examples" = [["billing", "postgres"]]))]
    between: Field<Vec<At<String>>>,
    /// The latency in each direction: a duration, or a range that is sampled for each packet.
    add: Field<DurationRangeText>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["between", "share"]))]
pub(crate) struct LinkLossTable {
    /// Two processes of `[[processes]]`, in any order.
    #[schemars(extend("examples" = [["billing", "postgres"]]))]
    between: Field<Vec<At<String>>>,
    /// The probability that a packet is lost.
    #[schemars(range(min = 0, max = 1))]
    share: Field<f64>,
}

impl StepTable {
    /// Returns the faults of links that this step has, with the position of each.
    pub(crate) fn link_keys(&self) -> Vec<(LinkFault, &Range<usize>)> {
        use crate::trigger::span;
        let spans = [
            span(&self.lose_request),
            span(&self.lose_reply),
            span(&self.delay_reply),
            span(&self.fail_request),
            span(&self.hold),
            span(&self.link_partition),
            span(&self.link_black_hole),
            span(&self.link_reset),
            span(&self.link_latency),
            span(&self.link_loss),
        ];
        LinkFault::ALL.into_iter().zip(spans).filter_map(|(fault, span)| Some((fault, span?))).collect()
    }
}

impl StepChecker<'_> {
    pub(crate) fn link_action(
        &mut self,
        fault: LinkFault,
        span: &Range<usize>,
        step: &StepTable,
    ) -> Option<ProcessAction> {
        self.require_links(span);
        let mut action = match fault {
            LinkFault::LoseRequest => self.request_action(fault, step.lose_request.value()?),
            LinkFault::LoseReply => self.request_action(fault, step.lose_reply.value()?),
            LinkFault::DelayReply => self.request_action(fault, step.delay_reply.value()?),
            LinkFault::Hold => self.request_action(fault, step.hold.value()?),
            LinkFault::FailRequest => {
                let FailRequestTable { process, to, name, .. } = step.fail_request.value()?;
                of_requests(fault, self.request_filter(process, to, name))
            }
            LinkFault::Partition => self.between(fault, &step.link_partition.value()?.between)?,
            LinkFault::BlackHole => self.between(fault, &step.link_black_hole.value()?.between)?,
            LinkFault::Reset => self.between(fault, &step.link_reset.value()?.between)?,
            LinkFault::Latency => self.between(fault, &step.link_latency.value()?.between)?,
            LinkFault::Loss => self.between(fault, &step.link_loss.value()?.between)?,
        };
        let error = step.fail_request.value().and_then(|table| table.error.name());
        action.link.error = RequestError::ALL.into_iter().find(|it| Some(it.name()) == error);
        action.link.latency = step.link_latency.value().and_then(|table| self.range(&table.add));
        let share = step.link_loss.value().and_then(|table| table.share.value());
        action.link.loss = share.map(|share| (share * f64::from(LOSS_SCALE)).round() as u32);

        let acts_before_server = matches!(fault, LinkFault::LoseRequest | LinkFault::FailRequest | LinkFault::Hold);
        let waits_for_reply = step.before.value().is_some_and(|table| table.reply.0.is_some());
        if acts_before_server && waits_for_reply {
            let message = format!("`{}` cannot act on a request that has been answered", action.fault.key());
            let help = "write `before = { request = … }`, or `after = { reply = … }` for the next request".to_owned();
            self.problems.add(span, message, "the step begins before a reply", Some(help));
        }
        Some(action)
    }

    fn request_action(&mut self, fault: LinkFault, RequestTable { process, to, name }: &RequestTable) -> ProcessAction {
        of_requests(fault, self.request_filter(process, to, name))
    }

    fn between(&mut self, fault: LinkFault, field: &Field<Vec<At<String>>>) -> Option<ProcessAction> {
        let At { value: names, span } = field.0.as_ref()?;
        let [one, other] = &names[..] else {
            let help = "write `between = [\"billing\", \"postgres\"]`".to_owned();
            self.problems.add(span, "a link has two ends", format!("this lists {}", names.len()), Some(help));
            return None;
        };
        Some(ProcessAction::on_link(fault, &self.process_name(one), &self.process_name(other)))
    }

    /// Reports a step that refers to a link although the scenario has switched links off.
    pub(super) fn require_links(&mut self, span: &Range<usize>) {
        if self.links == Some(false) {
            let help = "remove `links = false` from `[application]`".to_owned();
            self.problems.add(span, "this step needs links", "Ferret does not see these connections", Some(help));
        }
    }
}

fn of_requests(fault: LinkFault, RequestFilter { process, to, name }: RequestFilter) -> ProcessAction {
    let link = LinkOptions { peer: to, name, ..LinkOptions::default() };
    ProcessAction { process, link, ..ProcessAction::on_request(fault) }
}
