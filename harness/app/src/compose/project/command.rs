//! Reads the `command` or the `entrypoint` of a service.
//!
//! Compose splits a text into words after it has replaced the variables, so one variable can be several words, or
//! none. In a scenario, a reference stays within its word.

use ferret_scenario::text::{secret_names::is_secret_name, variables::Template};
use indexmap::IndexSet;

use crate::compose::{
    error::{ErrorKind, InitError},
    variables::Variables,
    words,
    yaml::Node,
};

#[derive(Clone, Debug, Default)]
pub(crate) struct Command {
    /// The words for the host. They start a shell if a variable has to be split.
    pub(crate) words: Vec<Template>,
    /// The words for an image, which may lack a shell or pass them to its entrypoint.
    pub(crate) without_shell: Vec<Template>,
    /// The variables whose present values `without_shell` has.
    pub(crate) resolved_variables: Vec<String>,
    /// Whether Compose drops the end of the text, after an operator of the shell.
    pub(crate) is_cut: bool,
}

impl Command {
    pub(super) fn read(node: &Node) -> Result<Self, InitError> {
        if !node.is_scalar() {
            let words: Vec<Template> = node.items().iter().map(Node::template).collect::<Result<_, _>>()?;
            return Ok(Self { without_shell: words.clone(), words, ..Self::default() });
        }

        let template = node.template()?;
        let variables = &node.source.variables;
        let kept = words::split(&template).ok_or_else(|| node.error(ErrorKind::UnclosedQuote))?;
        let mut command =
            Self { without_shell: kept.words.clone(), words: kept.words, is_cut: kept.is_cut, ..Self::default() };
        let of_compose = present_words(&Template::literal(&variables.expand(&template)), variables);
        if command.is_cut || of_compose == present_words(&template, variables) {
            return Ok(command);
        }

        command.words = words::shell("exec ", &template);
        command.resolve_variables(template, variables);
        Ok(command)
    }

    /// Resolves each variable that changes the words. A secret stays a reference.
    fn resolve_variables(&mut self, mut template: Template, variables: &Variables) {
        const VARIABLES_MAX: usize = 100;
        let names: IndexSet<String> = template.references().iter().map(|it| it.name.clone()).collect();
        for name in names.into_iter().filter(|name| !is_secret_name(name)).take(VARIABLES_MAX) {
            let resolved = variables.resolve(&template, &name);
            if present_words(&resolved, variables) != present_words(&template, variables)
                && let Some(split) = words::split(&resolved)
            {
                self.without_shell = split.words;
                self.resolved_variables.push(name);
                template = resolved;
            }
        }
    }
}

fn present_words(template: &Template, variables: &Variables) -> Option<Vec<String>> {
    Some(words::split(template)?.words.iter().map(|word| variables.expand(word)).collect())
}
