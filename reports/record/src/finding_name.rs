//! The findings about clients and nodes. Unlike an invariant, a finding has a severity, which a scenario can change.

use crate::{Severity, named::named};

named! {
    /// The variants are in the order of their names.
    pub enum FindingName;
    /// Returns the default for an application.
    pub fn default_severity -> Severity;
    Acks = "app-acks" => Severity::Fail;
    Channels = "app-channels" => Severity::Fail;
    Command = "app-command" => Severity::Fail;
    Confirms = "app-confirms" => Severity::Fail;
    Crashes = "app-crashes" => Severity::Warn;
    Deprecated = "app-deprecated" => Severity::Warn;
    Differences = "app-differences" => Severity::Warn;
    Drops = "app-drops" => Severity::Fail;
    Durability = "app-durability" => Severity::Warn;
    Effects = "app-effects" => Severity::Fail;
    Finishes = "app-finishes" => Severity::Warn;
    Order = "app-order" => Severity::Fail;
    Patience = "app-patience" => Severity::Fail;
    Poison = "app-poison" => Severity::Fail;
    Publishes = "app-publishes" => Severity::Fail;
    Repeats = "app-repeats" => Severity::Note;
    Resumes = "app-resumes" => Severity::Fail;
    Retries = "app-retries" => Severity::Fail;
    Returns = "app-returns" => Severity::Fail;
    Routing = "app-routing" => Severity::Fail;
    Stalls = "app-stalls" => Severity::Warn;
    Subscribers = "app-subscribers" => Severity::Fail;
    Tags = "app-tags" => Severity::Warn;
    Throughput = "app-throughput" => Severity::Fail;
    Transient = "app-transient" => Severity::Fail;
    Unacked = "app-unacked" => Severity::Fail;
    Unconsumed = "app-unconsumed" => Severity::Fail;
    BrokerCrashes = "broker-crashes" => Severity::Warn;
    LimitReversed = "limit-reversed" => Severity::Warn;
}

impl AsRef<str> for FindingName {
    fn as_ref(&self) -> &str {
        self.name()
    }
}

impl PartialEq<FindingName> for String {
    fn eq(&self, finding: &FindingName) -> bool {
        self == finding.name()
    }
}
