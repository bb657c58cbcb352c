//! The released steps of a timeline, and their triggers.

use std::{ops::Range, time::Duration};

use ferret_model as model;

use crate::{
    Action, DrawnTarget, MessageCounter, Repeat, Spread, Target, TriggerEvent, application::StepDetails,
    faults::Capability,
};

/// One step of the timeline.
#[derive(Clone, Debug, PartialEq)]
pub struct Step {
    /// 1-based position in the file.
    pub number: u32,
    /// 1-based line in the file.
    pub line: u32,
    /// The step's byte range in [`crate::Scenario::text`].
    pub span: Range<usize>,
    /// The start time, relative to the start of the load or to the trigger.
    pub at: Spread<Duration>,
    /// The condition that the step waits for before the delay `at` starts.
    pub trigger: Option<Trigger>,
    /// The schedule on which the step repeats, if any.
    pub repeat: Option<Repeat>,
    /// The duration (`for` in the file). With `None`, the fault lasts until a `heal`, a `restart` or the end of the
    /// load.
    pub lasts: Option<Spread<Duration>>,
    /// Whether the run can pass even if this step has no effect.
    pub may_miss: bool,
    pub action: Action<Vec<Target>>,
}

/// A condition that starts a step, as an alternative to a fixed time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Trigger {
    /// The counter has reached this value, counted from the start of the run.
    Reached(MessageCounter, u64),
    /// The event has occurred since the start of the load.
    Happened(TriggerEvent),
}

/// A step whose random times and targets have been chosen.
#[derive(Clone, Debug, PartialEq)]
pub struct DrawnStep {
    /// Index into [`crate::Scenario::steps`].
    pub step: usize,
    /// The start time, relative to the start of the load or to the step's trigger.
    pub at: Duration,
    /// The duration. With `None`, the fault lasts until a later step ends it or the load ends.
    pub lasts: Option<Duration>,
    pub action: Action<Vec<DrawnTarget>>,
}

impl Step {
    /// Returns the capabilities that the step's fault, targets and trigger need, in this order.
    pub fn needs(&self) -> Vec<Capability> {
        self.to_model().needs()
    }

    /// Converts the step alone, so the fault of a process and the filter of a trigger are missing.
    #[doc(hidden)]
    pub fn to_model(&self) -> model::Step {
        model::Step {
            name: None,
            number: self.number,
            line: self.line,
            span: self.span.clone(),
            at: self.at,
            trigger: self.trigger.as_ref().map(Trigger::to_model),
            repeat: self.repeat,
            lasts: self.lasts,
            may_miss: self.may_miss,
            outlasts_load: false,
            max_retries: None,
            action: self.action.to_model(),
        }
    }

    /// Converts the step, with the parts that it cannot express.
    #[doc(hidden)]
    pub fn to_model_with(&self, details: StepDetails) -> model::Step {
        let mut step = self.to_model();
        if let Some(action) = details.action {
            step.action = model::Action::Process(action.to_model());
        }
        if let Some(Trigger::Reached(_, nth)) = self.trigger
            && let Some(trigger) = details.trigger
        {
            step.trigger = Some(model::Trigger::Protocol(model::application::ProtocolTrigger { nth, ..trigger }));
        }
        step
    }

    /// Converts the step. The parts that it cannot express come from the step of `parsed` that has the same position in
    /// the text, unless the caller has replaced them.
    pub(crate) fn to_model_in(&self, parsed: &[model::Step]) -> model::Step {
        let Some(written) = self.written_in(parsed) else { return self.to_model() };
        let mut step = self.to_model_with(StepDetails { action: None, ..StepDetails::of(written) });
        step.outlasts_load = written.outlasts_load;
        step.name.clone_from(&written.name);
        if self.action == written.action.clone().into() {
            step.action = written.action.clone();
            step.max_retries = written.max_retries;
        }
        if self.trigger == written.trigger.clone().map(Trigger::from) {
            step.trigger.clone_from(&written.trigger);
        }
        step
    }

    /// Returns the step of `parsed` from which this one was made. `parsed` is in file order.
    pub(crate) fn written_in<'a>(&self, parsed: &'a [model::Step]) -> Option<&'a model::Step> {
        let index = parsed.binary_search_by_key(&self.span.start, |step| step.span.start).ok()?;
        Some(&parsed[index])
    }
}

impl From<model::Step> for Step {
    fn from(step: model::Step) -> Self {
        Self {
            number: step.number,
            line: step.line,
            span: step.span,
            at: step.at,
            trigger: step.trigger.map(Trigger::from),
            repeat: step.repeat,
            lasts: step.lasts,
            may_miss: step.may_miss,
            action: step.action.into(),
        }
    }
}

impl Trigger {
    #[doc(hidden)]
    pub fn to_model(&self) -> model::Trigger {
        match self {
            Self::Reached(counter, count) => model::Trigger::Reached(*counter, *count),
            Self::Happened(event) => model::Trigger::Happened(event.clone()),
        }
    }
}

impl From<model::Trigger> for Trigger {
    fn from(trigger: model::Trigger) -> Self {
        match trigger {
            model::Trigger::Reached(counter, count) => Self::Reached(counter, count),
            model::Trigger::Protocol(trigger) => Self::Reached(trigger.kind, trigger.nth),
            model::Trigger::Request(trigger) => Self::Reached(MessageCounter::Published, trigger.nth),
            model::Trigger::Frame(trigger) => Self::Reached(MessageCounter::Published, trigger.nth),
            model::Trigger::Finished(_) => Self::Reached(MessageCounter::Published, 1),
            model::Trigger::Happened(event) => Self::Happened(event),
        }
    }
}

impl DrawnStep {
    /// Converts a step that was drawn from `written`, which supplies a fault that has no released variant.
    #[doc(hidden)]
    pub fn to_model(&self, written: &model::Step) -> model::DrawnStep {
        let action = match (&written.action, self.action.to_model()) {
            (model::Action::Process(action), _) => model::Action::Process(action.clone()),
            (&model::Action::FrameLoss { share, .. }, model::Action::Weather { from, to, .. }) => {
                model::Action::FrameLoss { from, to, share }
            }
            (_, action) => action,
        };
        model::DrawnStep { step: self.step, at: self.at, lasts: self.lasts, action }
    }
}

impl From<model::DrawnStep> for DrawnStep {
    fn from(drawn: model::DrawnStep) -> Self {
        Self { step: drawn.step, at: drawn.at, lasts: drawn.lasts, action: drawn.action.into() }
    }
}
