//! One descriptor for each kind of fault of the cluster: its syntax, its texts, and the capability that it needs of a
//! backend.

use ferret_model::faults as model;
pub use ferret_model::faults::{Capability, ResolvedTargets, format_duration, format_nodes};

use crate::{Action, Target};

/// The descriptor of one kind of fault.
#[non_exhaustive]
pub struct Fault {
    /// The key in a timeline step.
    pub key: &'static str,
    /// A summary and an example step for each form of the fault. The steps assume four nodes and a spare, a queue
    /// `orders`, publishers `pub` and consumers `con`.
    pub examples: &'static [(&'static str, &'static str)],
    /// Further facts and limits for the manual, in Markdown.
    pub notes: &'static str,
    /// `None` if every backend can inject the fault.
    pub needs: Option<Capability>,
    pub option: Option<FaultOption>,
    /// False if the fault ends by itself.
    pub accepts_for: bool,
    /// The verb and noun for the fault's own effect counter, such as "delayed" and "packet".
    pub hit_label: (&'static str, &'static str),
    /// The text to report if the fault had no effect.
    pub no_effect: &'static str,
}

/// A setting of a fault that needs a further capability.
pub struct FaultOption {
    /// The setting as it is written in the fault's table.
    pub text: &'static str,
    pub is_set: fn(&Action<Vec<Target>>) -> bool,
    pub needs: Capability,
}

/// Converts the groups of the model that have these indexes.
macro_rules! groups {
    ($($index:literal),*) => {
        &[$((model::GROUPS[$index].0, &convert::<{ model::GROUPS[$index].1.len() }>(model::GROUPS[$index].1))),*]
    };
}

/// All faults by group, in display order.
pub const GROUPS: &[(&str, &[Fault])] = groups![0, 1, 2, 3, 4, 5, 6];

pub(crate) fn with_key(key: &str) -> &'static Fault {
    let mut all = GROUPS.iter().flat_map(|(_, faults)| *faults);
    all.find(|fault| fault.key == key).expect("every released action is in a group")
}

const fn convert<const N: usize>(faults: &[model::Fault]) -> [Fault; N] {
    let mut converted = [const { Fault::of(&model::GROUPS[0].1[0]) }; N];
    let mut index = 0;
    while index < N {
        converted[index] = Fault::of(&faults[index]);
        index += 1;
    }
    converted
}

impl Fault {
    const fn of(fault: &model::Fault) -> Self {
        let option = match &fault.option {
            Some(option) => Some(FaultOption { text: option.text, is_set: has_option, needs: option.needs }),
            None => None,
        };
        let key = fault.key();
        let model::Fault { examples, notes, needs, accepts_for, hit_label, no_effect, .. } = *fault;
        Self { key, examples, notes, needs, option, accepts_for, hit_label, no_effect }
    }
}

fn has_option(action: &Action<Vec<Target>>) -> bool {
    let action = action.to_model();
    action.descriptor().option.as_ref().is_some_and(|option| (option.is_set)(&action))
}
