//! Lists the texts of the typed results in which an application can have put a secret.

use std::collections::{BTreeMap, BTreeSet};

use crate::{Finding, FurtherViolation, InvariantResult, MessageReference, Reason, Results, RunResult, Subjects};

impl RunResult {
    /// Passes the texts of the reasons, the results and the faults through `mask`.
    pub fn mask_results(&mut self, mask: &dyn Fn(&str) -> String) {
        let Results { all, circumstances, later, reasons, set_aside, .. } = &mut self.invariants;
        for reason in reasons.iter_mut().chain(later).chain(&mut circumstances.problems) {
            match reason {
                Reason::Abandoned { error: text }
                | Reason::SetupRefused { error: text }
                | Reason::Internal { error: text }
                | Reason::RunsDiffer { difference: text }
                | Reason::Untyped { text, .. }
                | Reason::Violated { invariant: text }
                | Reason::Undecided { invariant: text }
                | Reason::NothingToCheck { invariant: text } => *text = mask(text),
                _ => {}
            }
        }
        for result in all.iter_mut().chain(set_aside) {
            result.mask(mask);
        }
        for fault in &mut self.faults {
            fault.description = mask(&fault.description);
            fault.effect = mask(&fault.effect);
        }
    }
}

impl InvariantResult {
    fn mask(&mut self, mask: &dyn Fn(&str) -> String) {
        // No pattern has `..`, so that a new field cannot be forgotten here.
        let Self {
            name,
            promise,
            lost,
            explanation,
            witness,
            finding,
            standing,
            must_be_decided: _,
            required: _,
            checked: _,
            unit: _,
        } = self;
        let Finding {
            kind,
            subjects,
            circumstances,
            output,
            advice,
            data_lines,
            source: _,
            cases: _,
            cases_by_queue,
            further,
            lists_cases: _,
        } = finding;
        let Subjects { clients, messages, nodes, queues, references, releases: _, are_in_sentences: _ } = subjects;

        let mut texts = vec![name, promise, kind];
        texts.extend(lost.iter_mut().chain(explanation).chain(circumstances).chain(messages).chain(&mut output.lines));
        texts.extend(witness.iter_mut().flat_map(|event| [&mut event.who, &mut event.what]));
        if let Some(crate::Advice { evidence, process, site, remedy: _ }) = advice {
            texts.extend([evidence, process, site].into_iter().flatten());
        }
        texts.extend(
            data_lines
                .iter_mut()
                .flat_map(|line| [&mut line.pattern, &mut line.example].into_iter().chain(&mut line.table)),
        );
        texts.extend(standing.excuses.iter_mut().map(|excuse| &mut excuse.evidence));
        for reference in references {
            match reference {
                MessageReference::Published { publisher, sequence: _ } => texts.push(publisher),
                MessageReference::Numbered { .. } | MessageReference::Entry { .. } => {}
            }
        }

        for text in texts {
            *text = mask(text);
        }
        *cases_by_queue = cases_by_queue.iter().map(|(queue, cases)| (mask(queue), *cases)).collect::<BTreeMap<_, _>>();
        for FurtherViolation { kind: _, queues, explanation } in further {
            *queues = queues.iter().map(|name| mask(name)).collect::<BTreeSet<_>>();
            *explanation = mask(explanation);
        }
        for names in [clients, nodes, queues] {
            *names = names.iter().map(|name| mask(name)).collect::<BTreeSet<_>>();
        }
    }
}
