//! Remembers by which numbers Warren's logs name the messages that no client has received.
//!
//! A delivery links a message to its number. For any other message, only this link shows which one a queue has dropped.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use warren_platform::GroupId;

use crate::{MessageId, QueueId, conditions::NumberedMessage};

/// How many of a queue's latest numbers are compared between its replicas. A bug or a lost disk can make a queue give
/// out its latest numbers again.
const COMPARED_MAX: usize = 4096;

#[derive(Default)]
pub(crate) struct Numbering {
    groups: BTreeMap<GroupId, GroupNumbers>,
    pub(crate) unreceived: BTreeSet<NumberedMessage>,
}

struct GroupNumbers {
    queue: QueueId,
    /// In ascending order.
    latest: VecDeque<(u64, MessageId)>,
}

impl Numbering {
    pub(crate) fn open(&mut self, group: GroupId, queue: QueueId) {
        self.groups.entry(group).or_insert(GroupNumbers { queue, latest: VecDeque::new() });
    }

    /// Each replica reports each number, and reports it again when it replays its log.
    pub(crate) fn add(&mut self, group: GroupId, number: u64, message: MessageId) {
        let Some(GroupNumbers { latest, .. }) = self.groups.get_mut(&group) else { return };

        if latest.back().is_none_or(|(last, _)| *last < number) {
            latest.push_back((number, message));
            if latest.len() > COMPARED_MAX {
                latest.pop_front();
            }
        } else {
            let Ok(index) = latest.binary_search_by_key(&number, |(number, _)| *number) else { return };
            if std::mem::replace(&mut latest[index].1, message) == message {
                return;
            }
        }
        self.unreceived.insert(NumberedMessage { message, group, number });
    }

    pub(crate) fn remove_received(&mut self, message: MessageId, queue: QueueId) {
        let first = NumberedMessage { message, group: GroupId(0), number: 0 };
        let copies = self.unreceived.range(first..).take_while(|copy| copy.message == message);

        // An earlier copy in the same queue has left it undelivered.
        let received = copies.filter(|copy| self.groups[&copy.group].queue == queue).last().copied();
        if let Some(received) = received {
            self.unreceived.remove(&received);
        }
    }
}
