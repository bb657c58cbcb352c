//! The report about an upgrade, and its check.

use ferret_record::counted;
use ferret_reports::{GateCheck, UpgradeReport, Verdict};
use ferret_scenario::failures::{Notice, UpgradeReview};

use super::notice_text;

pub(super) fn report(review: &UpgradeReview) -> UpgradeReport {
    let texts = |notices: &[Notice]| notices.iter().map(notice_text).collect();
    let (refused, accepted): (Vec<_>, Vec<_>) = review.refused.iter().cloned().partition(|notice| notice.is_harmful);
    UpgradeReport {
        from: review.older.clone(),
        to: review.newer.clone(),
        build: review.newer_build.clone(),
        refused: texts(&refused),
        accepted: texts(&accepted),
        ignored: texts(&review.ignored),
        deprecated: texts(&review.deprecated),
        different: texts(&review.different),
    }
}

/// Fails if the newer version refuses a declaration, a policy or a setting that the older one accepts.
pub fn check_upgrade(report: &UpgradeReport, line: u32) -> GateCheck {
    let UpgradeReport { to, refused, .. } = report;
    let (verdict, finding) = match refused.first() {
        Some(first) => {
            let parts = counted(refused.len() as u64, "part");
            (Verdict::Violated, format!("RabbitMQ {to} refuses {parts} of your files. The first: {first}"))
        }
        None => (Verdict::Pass, format!("RabbitMQ {to} refuses nothing that the gate requires")),
    };
    GateCheck { name: "upgrade".to_owned(), verdict, finding, line, replay: None }
}
