//! Validates steps that impair links, machines and clients.

use std::{ops::Range, time::Duration};

use super::{
    Action, ChannelEnd, ClientFault, ClientKind, DiskError, LinkFault, MachineFault, Target,
    step_table::StepTable,
    steps::StepChecker,
    text,
    values::{DurationText, Field, OneOrMany},
};

/// The default buffer size of a bandwidth-limited link, in bytes.
const QUEUE_BYTES: u64 = 64 << 10;

type LinkEndpoints<'a> = (&'a Field<OneOrMany>, &'a Field<OneOrMany>);

impl StepChecker<'_> {
    /// Parses the step's action if it is a network impairment.
    pub(super) fn network_action(&mut self, table: &StepTable) -> Option<Action<Vec<Target>>> {
        if let Field(Some(at)) = &table.latency {
            let add = self.range(&at.value.add);
            return self.link_action((&at.value.from, &at.value.to), add.map(LinkFault::Latency));
        }
        if let Field(Some(at)) = &table.loss {
            let share = value(&at.value.share);
            return self.link_action((&at.value.from, &at.value.to), share.map(LinkFault::Loss));
        }
        if let Field(Some(at)) = &table.duplicate {
            let share = value(&at.value.share);
            return self.link_action((&at.value.from, &at.value.to), share.map(LinkFault::Duplicate));
        }
        if let Field(Some(at)) = &table.reorder {
            let (share, delay) = (value(&at.value.share), self.range(&at.value.delay));
            let fault = share.zip(delay).map(|(share, delay)| LinkFault::Reorder { share, delay });
            return self.link_action((&at.value.from, &at.value.to), fault);
        }
        if let Field(Some(at)) = &table.bandwidth {
            let rate = at.value.rate.size(&mut self.problems, None);
            let queue = at.value.queue.size(&mut self.problems, Some(QUEUE_BYTES));
            let fault = rate
                .zip(queue)
                .map(|(bytes_per_second, queue_bytes)| LinkFault::Bandwidth { bytes_per_second, queue_bytes });
            return self.link_action((&at.value.from, &at.value.to), fault);
        }
        if let Field(Some(at)) = &table.black_hole {
            return self.targets(&at.value.node).map(|node| Action::BlackHole { node });
        }
        if let Field(Some(at)) = &table.flap {
            let period = self.positive_duration(&at.value.period, None);
            return Some(Action::Flap { isolate: self.targets(&at.value.isolate)?, period: period? });
        }
        None
    }

    fn link_action(&mut self, (from, to): LinkEndpoints<'_>, fault: Option<LinkFault>) -> Option<Action<Vec<Target>>> {
        let from = self.targets(from);
        let to = self.targets(to);
        Some(Action::Weather { from: from?, to: to?, weather: fault? })
    }

    /// Parses the step's action if it is a rolling restart, or a CPU, disk or clock fault.
    pub(super) fn machine_action(&mut self, table: &StepTable) -> Option<Action<Vec<Target>>> {
        if let Field(Some(at)) = &table.rolling_restart {
            let down = self.positive_duration(&at.value.down, Some(Duration::from_secs(1)));
            let pause = self.positive_duration(&at.value.pause, Some(Duration::from_secs(2)));
            let stop = at.value.how.0.as_ref().is_some_and(|how| how.value.text == "stop");
            return Some(Action::RollingRestart {
                node: self.targets(&at.value.node)?,
                down: down?,
                pause: pause?,
                stop,
            });
        }
        if let Field(Some(at)) = &table.wipe {
            return self.targets(&at.value.node).map(|node| Action::Wipe { node });
        }
        let (node, fault) = if let Field(Some(at)) = &table.slow_cpu {
            (&at.value.node, self.positive_duration(&at.value.poll, None).map(|poll| MachineFault::SlowCpu { poll }))
        } else if let Field(Some(at)) = &table.disk_error {
            let what = at.value.what.0.as_ref().map(|what| match what.value.text.as_str() {
                "read" => DiskError::Read,
                "no-space" => DiskError::NoSpace,
                _ => DiskError::Sync,
            });
            (&at.value.node, what.map(MachineFault::DiskError))
        } else if let Field(Some(at)) = &table.bit_rot {
            (&at.value.node, Some(MachineFault::BitRot { bits: value(&at.value.bits).unwrap_or(1) }))
        } else if let Field(Some(at)) = &table.misdirect {
            (&at.value.node, Some(MachineFault::Misdirect { writes: value(&at.value.writes).unwrap_or(1) }))
        } else if let Field(Some(at)) = &table.lose_file {
            let prefix = at.value.prefix.0.as_ref().map(|prefix| prefix.value.clone()).unwrap_or_default();
            (&at.value.node, Some(MachineFault::LoseFile { prefix }))
        } else if let Field(Some(at)) = &table.back_up {
            (&at.value.node, Some(MachineFault::BackUp))
        } else if let Field(Some(at)) = &table.restore {
            (&at.value.node, Some(MachineFault::Restore))
        } else if let Field(Some(at)) = &table.clock_jump {
            if at.value.forward.0.is_some() == at.value.back.0.is_some() {
                self.report_not_exactly_one_key(
                    at.value.back.0.is_some(),
                    &at.span,
                    "a clock jump",
                    "`forward` or `back`",
                );
                return None;
            }
            let nanos = |time: Duration| i64::try_from(time.as_nanos()).unwrap_or(i64::MAX);
            let forward = self.positive_duration(&at.value.forward, Some(Duration::ZERO));
            let back = self.positive_duration(&at.value.back, Some(Duration::ZERO));
            let by = forward.zip(back).map(|(forward, back)| nanos(forward) - nanos(back));
            (&at.value.node, by.map(|by_nanos| MachineFault::ClockJump { by_nanos }))
        } else if let Field(Some(at)) = &table.clock_drift {
            let gain = value(&at.value.rate).map(|rate| ((rate - 1.0) * 1e6).round() as i32);
            if let (Some(0), Field(Some(rate))) = (gain, &at.value.rate) {
                let help = "write how fast it runs, such as `rate = 0.9` or `rate = 1.1`".to_owned();
                self.problems.add(&rate.span, "a clock rate of 1 has no effect", "must differ from 1", Some(help));
            }
            (&at.value.node, gain.map(|gain| MachineFault::ClockDrift { gain }))
        } else if let Field(Some(at)) = &table.clock_freeze {
            let wall_only = at.value.what.0.as_ref().is_some_and(|what| what.value.text == "wall");
            (&at.value.node, Some(MachineFault::ClockFreeze { wall_only }))
        } else {
            return None;
        };
        Some(Action::Trouble { node: self.targets(node)?, trouble: fault? })
    }

    /// Parses the step's action if it is a client fault.
    pub(super) fn client_action(&mut self, table: &StepTable) -> Option<Action<Vec<Target>>> {
        if table.channel_close.0.is_some() || table.ignore_flow.0.is_some() {
            return self.publisher_action(table);
        }
        let (client, fault) = if let Field(Some(at)) = &table.slow_consumer {
            (&at.value.client, self.positive_duration(&at.value.poll, None).map(|poll| ClientFault::Slow { poll }))
        } else if let Field(Some(at)) = &table.client_crash {
            let help = "the lapin client's thread cannot be ended from outside; use `churn`";
            self.require_native_client(&at.span, "only the native client can crash", help);
            (&at.value.client, Some(ClientFault::Crash))
        } else if let Field(Some(at)) = &table.churn {
            (&at.value.client, self.positive_duration(&at.value.every, None).map(|every| ClientFault::Churn { every }))
        } else {
            return None;
        };
        let client = client.0.as_ref().and_then(|client| self.group(client));
        Some(Action::Client { client: client?, trouble: fault? })
    }

    /// Parses the step's action if it is `channel-close` or `ignore-flow`.
    fn publisher_action(&mut self, table: &StepTable) -> Option<Action<Vec<Target>>> {
        let (client, fault) = if let Field(Some(at)) = &table.channel_close {
            let help = "Ferret's lapin adapter does not close channels; use `churn`";
            self.require_native_client(&at.span, "only the native client supports `channel-close`", help);
            let how = at.value.how.0.as_ref().and_then(|how| ChannelEnd::from_name(&how.value.text));
            let how = how.unwrap_or(ChannelEnd::Clean);
            let every = self.positive_duration(&at.value.every, None);
            (&at.value.client, every.map(|every| ClientFault::ChannelClose { how, every }))
        } else if let Field(Some(at)) = &table.ignore_flow {
            let help = "lapin always obeys flow control; use the native client";
            self.require_native_client(&at.span, "only the native client can ignore flow control", help);
            (&at.value.client, Some(ClientFault::IgnoreFlow))
        } else {
            return None;
        };
        let client = client.0.as_ref().and_then(|client| self.publishing_group(client));
        Some(Action::Client { client: client?, trouble: fault? })
    }

    fn require_native_client(&mut self, span: &Range<usize>, message: &str, help: &str) {
        if self.run.client != ClientKind::Native {
            let help = Some(help.to_owned());
            self.problems.add(span, message, "`client` under `[run]` is not `native`", help);
        }
    }

    /// Parses a duration that must be above zero. Returns `default` if the key is absent.
    fn positive_duration(&mut self, field: &Field<DurationText>, default: Option<Duration>) -> Option<Duration> {
        let Field(Some(at)) = field else { return default };
        match text::duration(at.value.as_ref()) {
            Ok(Duration::ZERO) => {
                self.problems.add(&at.span, "this duration is out of range", "must be above 0", None);
                None
            }
            Ok(time) => Some(time),
            Err(error) => {
                self.problems.add(&at.span, "invalid duration", error.label, Some(error.help));
                None
            }
        }
    }
}

fn value<T: Copy>(field: &Field<T>) -> Option<T> {
    field.0.as_ref().map(|at| at.value)
}
