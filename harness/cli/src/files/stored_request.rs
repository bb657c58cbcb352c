//! Recovers the facts that older result files have only as text.

use crate::files::sweep_options::SweepOptions;

/// Parses the `request` of a `sweep.json` that has no `options`.
pub(super) fn options_of_request(request: &str) -> SweepOptions {
    let words: Vec<&str> = request.split(' ').collect();
    let options = SweepOptions {
        command: None,
        sabotage: value_of("--sabotage", &words),
        client: value_of("--client", &words),
        swarm: words.contains(&"--swarm"),
        verify_determinism: words.contains(&"--verify-determinism"),
    };

    // Any other text is `live`, `explore` or unknown, so it must not pass for a plain sweep.
    if options.command_line() == request { options } else { SweepOptions::of_command(request) }
}

fn value_of(option: &str, words: &[&str]) -> Option<String> {
    words.iter().skip_while(|word| **word != option).nth(1).map(|value| (*value).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_options_of_an_old_sweep_are_recovered() {
        assert_eq!(options_of_request("--sabotage matching --client lapin").sabotage.as_deref(), Some("matching"));
        for request in ["--swarm", "--client lapin", "live", "explore", "--unknown"] {
            assert!(options_of_request(request).overrides_scenarios(), "{request}");
        }
        for request in ["", "--verify-determinism"] {
            assert!(!options_of_request(request).overrides_scenarios(), "{request}");
        }
    }
}
