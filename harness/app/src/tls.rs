//! The variables with which an application connects through TLS.

use std::path::Path;

use ferret_scenario::{
    application::{Application, Command},
    environment::{Environment, Variables},
};

/// Returns whether the commands get the variables for TLS in virtual time. A new variable changes the trace of a run,
/// so only an application that asks for them does.
pub fn uses_tls(application: &Application) -> bool {
    let environment = Environment::of_checked(application);
    let mentions_tls = |command: &Command| {
        let variables = environment.preview(command).unwrap_or_default();
        let words: Vec<String> = command.words.iter().map(|word| environment.expand_word(word, &variables)).collect();
        let mut texts = words.iter().chain(variables.keys()).chain(variables.values());
        texts.any(|text| text.to_ascii_lowercase().contains("amqps"))
    };
    application.tls.unwrap_or_else(|| application.commands().any(mentions_tls))
}

/// Adds the variables for TLS to the result of [`crate::amqp_variables`]. `authority` is the CA's PEM file.
/// With `is_trusted`, most runtimes trust it without a setting.
pub fn add_tls_variables(variables: &mut Variables, authority: &Path, is_trusted: bool) {
    for (plain, secure) in [("AMQP_URL", "AMQPS_URL"), ("AMQP_URLS", "AMQPS_URLS")] {
        variables.insert(secure.to_owned(), variables[plain].replace("amqp://", "amqps://"));
    }
    let defaults = ["SSL_CERT_FILE", "NODE_EXTRA_CA_CERTS"].into_iter().filter(|_| is_trusted);
    variables.extend(defaults.chain(["AMQPS_CA"]).map(|name| (name.to_owned(), authority.display().to_string())));
}

#[cfg(test)]
mod tests {
    use ferret_scenario::Scenario;

    #[test]
    fn tls_is_used_if_the_key_says_so_or_if_a_command_mentions_it() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("secure.env"), "BROKER=amqps://rabbitmq").unwrap();
        let path = folder.path().join("shop.toml").display().to_string();
        let head = "version = 1\nname = 'shop'\nrun.duration = '5s'\ncluster.nodes = 1\n\
                    [[processes]]\nname = 'billing'\ncommand = ['billing']\n";
        for (rest, uses_tls) in [
            ("", false),
            ("env = { URL = '${AMQPS_URL}' }", true),
            ("env = { USE_AMQPS = '1' }", true),
            ("env-file = ['secure.env']", true),
            ("setup = ['declare', 'Amqps://rabbitmq']", true),
            ("setup = ['declare', '${BROKER}']\n[application]\nvariables = ['secure.env']", true),
            ("[application]\nvariables = ['secure.env']", false),
            ("[application]\ntls = true", true),
            ("env-file = ['secure.env']\n[application]\ntls = false", false),
        ] {
            let scenario = Scenario::parse(&path, &format!("{head}{rest}")).unwrap();
            let written = Scenario::parse(&path, &scenario.to_toml()).unwrap();
            assert_eq!([scenario, written].map(|it| super::uses_tls(&it.application)), [uses_tls; 2], "{rest}");
        }
    }
}
