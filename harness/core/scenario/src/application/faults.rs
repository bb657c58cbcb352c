//! The released faults of processes.

use std::time::Duration;

use ferret_model::application as model;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProcessFault {
    Kill,
    Stop,
    Pause,
    Restart,
    Reset,
    Churn,
    BlackHole,
    LoseConfirm,
    LoseAck,
    Nack,
    Cancel,
    Block,
}

/// The fault of a step, with its target.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ProcessAction {
    pub fault: ProcessFault,
    /// A group, or one process of a group. `None` targets the whole application.
    pub process: Option<String>,
    /// The queue whose consumers `cancel` targets.
    pub queue: Option<String>,
    /// The interval of `churn`.
    pub every: Option<Duration>,
}

impl ProcessFault {
    pub const ALL: [Self; 12] = {
        use ProcessFault::*;
        [Kill, Stop, Pause, Restart, Reset, Churn, BlackHole, LoseConfirm, LoseAck, Nack, Cancel, Block]
    };

    pub fn key(self) -> &'static str {
        self.to_model().key()
    }

    pub fn summary(self) -> &'static str {
        self.to_model().summary()
    }

    /// Returns the reason to report if the fault had no effect.
    pub fn no_effect(self) -> &'static str {
        self.to_model().no_effect()
    }

    pub fn accepts_for(self) -> bool {
        self.to_model().accepts_for()
    }

    /// Returns a step for a process `billing`.
    pub fn example(self) -> String {
        self.to_model().example()
    }

    #[doc(hidden)]
    pub fn to_model(self) -> model::ProcessFault {
        match self {
            Self::Kill => model::ProcessFault::Kill,
            Self::Stop => model::ProcessFault::Stop,
            Self::Pause => model::ProcessFault::Pause,
            Self::Restart => model::ProcessFault::Restart,
            Self::Reset => model::ProcessFault::Reset,
            Self::Churn => model::ProcessFault::Churn,
            Self::BlackHole => model::ProcessFault::BlackHole,
            Self::LoseConfirm => model::ProcessFault::LoseConfirm,
            Self::LoseAck => model::ProcessFault::LoseAck,
            Self::Nack => model::ProcessFault::Nack,
            Self::Cancel => model::ProcessFault::Cancel,
            Self::Block => model::ProcessFault::Block,
        }
    }

    /// Returns `None` for a fault that was added after the release.
    #[doc(hidden)]
    pub fn from_model(fault: model::ProcessFault) -> Option<Self> {
        Self::ALL.into_iter().find(|released| released.to_model() == fault)
    }
}

impl ProcessAction {
    pub fn new(fault: ProcessFault, process: &str) -> Self {
        Self { fault, process: Some(process.to_owned()), queue: None, every: None }
    }

    pub fn describe(&self, lasts: Option<Duration>) -> String {
        self.to_model().describe(lasts)
    }

    /// Returns the key and the value as they are written in a step.
    pub fn to_toml(&self) -> String {
        self.to_model().to_toml()
    }

    #[doc(hidden)]
    pub fn to_model(&self) -> model::ProcessAction {
        let Self { fault, process, queue, every } = self.clone();
        model::ProcessAction {
            fault: fault.to_model(),
            process,
            queue,
            every,
            link: model::LinkOptions::default(),
            dns: model::DnsOptions::default(),
        }
    }

    /// Returns `None` for a fault that was added after the release.
    #[doc(hidden)]
    pub fn from_model(action: &model::ProcessAction) -> Option<Self> {
        let model::ProcessAction { fault, process, queue, every, .. } = action.clone();
        Some(Self { fault: ProcessFault::from_model(fault)?, process, queue, every })
    }
}
