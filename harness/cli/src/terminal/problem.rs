//! Renders an error in an input file with its source line.

use ferret_app::mask_scenario_line;
use ferret_scenario::Problem;
use miette::{GraphicalReportHandler, GraphicalTheme};

use crate::terminal::style::Style;

/// Renders an error in a scenario file with its source line, a caret and a suggested fix.
pub fn render_problem(problem: &Problem, style: Style) -> String {
    let theme = if style.colour { GraphicalTheme::unicode() } else { GraphicalTheme::unicode_nocolor() };
    let mut text = String::new();
    let handler = GraphicalReportHandler::new_themed(theme).with_width(style.width).with_context_lines(1);
    handler.render_report(&mut text, &problem.abridged(&mask_scenario_line)).expect("writing to a String cannot fail");
    let mask = |line: &str| if line.contains(" │ ") { mask_scenario_line(line) } else { line.to_owned() };
    text.split('\n').map(mask).collect::<Vec<_>>().join("\n")
}
