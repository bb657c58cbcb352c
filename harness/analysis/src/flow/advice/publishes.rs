//! The remedies for an HTTP request whose message reached no queue.

use std::collections::{BTreeMap, BTreeSet};

use ferret_record::{Advice, Fact, Facts};

use super::{Runs, has_changed_data};
use crate::flow::{Flow, Message, Origin, jobs::jobs};

impl Runs<'_> {
    /// Without faults, the handler of a request publishes a message. Here it accepted the request, and none arrived.
    pub(super) fn lost_publish(&self) -> Option<Advice> {
        let flow = self.run.flow;
        let expected = enqueued_by_work(self.reference.flow);
        let arrived = enqueued_by_work(flow);
        let bodies: BTreeSet<u64> = flow.messages.iter().filter(|it| it.is_enqueued).map(|it| it.body_hash).collect();

        let of_reference = jobs(self.reference.flow, self.reference.flow);
        let first_works = of_reference.iter().map(|job| (job.key, job.works[0])).collect::<BTreeMap<_, _>>();
        jobs(flow, self.reference.flow).iter().find_map(|job| {
            let usual_work = *first_works.get(&job.key)?;
            let usual_message = *expected.get(&usual_work)?;
            let last = &flow.works[*job.works.last()?];
            let Origin::Request(request) = last.origin else { return None };
            // An outbox may have sent the message later, outside any handler.
            if job.works.iter().any(|work| arrived.contains_key(work)) || bodies.contains(&usual_message.body_hash) {
                return None;
            }

            let group = &last.peer.group;
            let name = flow.name_of(last);
            let write = job.works.iter().flat_map(|work| self.run.calls(*work)).rfind(|call| has_changed_data(call));
            let Some(write) = write else {
                let evidence = format!("{group} accepted {name}, and its message reached no queue");
                let facts =
                    Facts::from(Fact::OutputMissing).with(Fact::RequestAccepted, !flow.calls[request].has_failed());
                return Some(facts.because(evidence)?.at(group, name));
            };

            let mut usual_writes = self.reference.calls(usual_work).filter(|call| has_changed_data(call));
            let publishes_after_commit =
                usual_writes.all(|call| self.reference.commit_of(call) < usual_message.published);
            let evidence = format!("{group} committed {}, and its message reached no queue", write.request.name);
            let facts = Facts::from(Fact::OutputMissing).with(Fact::StoredBeforePublish, publishes_after_commit);
            Some(facts.because(evidence)?.at(group, name))
        })
    }
}

/// Returns for each work one of its messages that reached a queue.
fn enqueued_by_work(flow: &Flow) -> BTreeMap<usize, &Message> {
    let enqueued = flow.messages.iter().filter(|message| message.is_enqueued);
    enqueued.filter_map(|message| Some((message.work?, message))).collect::<BTreeMap<_, _>>()
}
