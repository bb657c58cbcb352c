//! Hooks for planted bugs, which Ferret enables to prove that its checkers can fail.
//!
//! Every hook is a `planted!` call. Without the Cargo feature `planted-bugs`, only its correct code is compiled. Wrong
//! code of more than a line is in the `planted_bugs` modules, or next to the private fields that it needs, and is
//! behind the same feature. At most one bug is enabled at a time.

use crate::platform::Platform;
#[cfg(feature = "planted-bugs")]
use crate::platform::Sabotage;

/// Evaluates the correct code, unless one of the named bugs is enabled and its guard holds.
///
/// ```text
/// planted!(platform, wal.sync().await, SkipSync => Ok(()))
/// planted!(platform, {}, DoorShut if id > 12 => return Ok(()));
/// ```
///
/// The first argument is a platform, an AMQP channel or an [`EnabledBug`]. The arms name variants of `Sabotage`. In the
/// second example, the correct code does nothing.
#[cfg(feature = "planted-bugs")]
macro_rules! planted {
    ($source:expr, $correct:expr, $($($bug:ident)|+ $(if $guard:expr)? => $wrong:expr),+ $(,)?) => {
        $(if ($($source.sabotaged($crate::platform::Sabotage::$bug))||+) $(&& $guard)? {
            std::hint::black_box($crate::planted::MARKER);
            $wrong
        } else)+ {
            $correct
        }
    };
}

#[cfg(not(feature = "planted-bugs"))]
macro_rules! planted {
    ($source:expr, $correct:expr, $($arms:tt)+) => {{
        // The hook may be the only use of `$source`.
        let _ = &$source;
        $correct
    }};
}

/// Every wrong branch references this text. `.ci/no-planted-bugs` searches binaries for it.
#[cfg(feature = "planted-bugs")]
pub(crate) const MARKER: &str = "warren-planted-bug-hook";

/// The enabled bug, if any, for code that has no access to the platform. Zero-sized without the feature.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct EnabledBug(#[cfg(feature = "planted-bugs")] Option<Sabotage>);

#[cfg(feature = "planted-bugs")]
impl EnabledBug {
    pub(crate) const NONE: Self = Self(None);

    pub(crate) fn of(platform: &impl Platform) -> Self {
        Self(Sabotage::ALL.into_iter().find(|bug| platform.sabotaged(*bug)))
    }

    /// Looks only for bugs of the queue state machine, which is fast enough to do for every command.
    pub(crate) fn in_queues(platform: &impl Platform) -> Self {
        Self(Sabotage::enabled_queue_bug(platform))
    }

    pub(crate) fn sabotaged(self, bug: Sabotage) -> bool {
        self.0 == Some(bug)
    }
}

#[cfg(not(feature = "planted-bugs"))]
impl EnabledBug {
    pub(crate) const NONE: Self = Self();

    pub(crate) fn of(_: &impl Platform) -> Self {
        Self::NONE
    }

    pub(crate) fn in_queues(_: &impl Platform) -> Self {
        Self::NONE
    }
}
