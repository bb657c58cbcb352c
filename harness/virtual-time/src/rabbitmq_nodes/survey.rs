//! Asks a node what RabbitMQ makes of the user's definitions. `survey.erl` answers in the node.

use std::sync::atomic::AtomicBool;

use ferret_engine::Halt;
use ferret_run::SimBackend;
use ferret_scenario::failures::{Answers, Questions};
use serde::de::DeserializeOwned;
use serde_json::{Value as Json, json};
use warren_platform::NodeId;

use crate::rabbitmq_nodes::{
    agent::{AgentError, Request},
    cluster::Cluster,
    error::Error,
};

const SOURCE: &str = include_str!("survey.erl");
/// A node must answer within 30 s, and it needs up to a second for a stream.
const TRIALS_PER_REQUEST: usize = 15;

impl Cluster {
    /// Imports the samples of `questions` into a cluster that has booted, and returns the answers.
    pub async fn survey(
        &self,
        backend: &mut SimBackend<'_>,
        questions: &Questions,
        stop: &AtomicBool,
    ) -> Result<Answers, Halt<Error>> {
        let failed = |reason: String| Halt::Failed(Error::Survey { reason });
        let node = NodeId(1);

        for part in &questions.imports {
            match self.complete(backend, node, &Request::ImportDefinitions(&part.to_string()), stop).await? {
                Ok(_) => {}
                Err(AgentError::Refused { reason }) => {
                    return Err(Error::Definitions { reason: readable(&reason) }.into());
                }
                Err(error @ AgentError::NoAnswer) => return Err(failed(error.to_string())),
            }
        }

        let compiled = self.complete(backend, node, &Request::Compile(SOURCE), stop).await?;
        compiled.map_err(|error| failed(error.to_string()))?;

        let mut answers = Answers::default();
        if !questions.queries.is_null() {
            answers = self.query(backend, &questions.queries, stop).await?;
        }
        for trials in questions.trials.chunks(TRIALS_PER_REQUEST) {
            answers.refusals.extend(self.query::<Vec<bool>>(backend, &json!({ "trials": trials }), stop).await?);
        }
        Ok(answers)
    }

    async fn query<T: DeserializeOwned>(
        &self,
        backend: &mut SimBackend<'_>,
        query: &Json,
        stop: &AtomicBool,
    ) -> Result<T, Halt<Error>> {
        let failed = |reason: String| Halt::Failed(Error::Survey { reason });
        let reply = self.complete(backend, NodeId(1), &Request::Survey(&query.to_string()), stop).await?;
        let json = reply.map_err(|error| failed(error.to_string()))?;
        serde_json::from_str(&json).map_err(|error| failed(error.to_string()))
    }
}

/// Removes the syntax of Erlang from an error of an import. RabbitMQ 3.13 also escapes it for HTML, and quotes it.
fn readable(reason: &str) -> String {
    let mut text = reason.replace("&lt;", "<").replace("&gt;", ">").replace("&quot;", "\"");
    if let Some(quoted) = text.strip_prefix("<<\"").and_then(|rest| rest.strip_suffix("\">>")) {
        text = quoted.replace("\\n", " ").replace("\\\"", "\"");
    }
    Vec::from_iter(text.replace("<<\"", "\"").replace("\">>", "\"").split_whitespace()).join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_versions_give_the_same_reason() {
        let expected = r#"Validation failed [{"max-priority",3}] are not recognised"#;
        assert_eq!(readable("Validation failed\n\n[{<<\"max-priority\">>,3}] are not recognised\n"), expected);
        assert_eq!(
            readable(r#"<<"Validation failed\n\n[{&lt;&lt;\"max-priority\"&gt;&gt;,3}] are not recognised\n">>"#),
            expected
        );
    }
}
