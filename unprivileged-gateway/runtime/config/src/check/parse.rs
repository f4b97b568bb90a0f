//! Validates the settings of `parse`, in sources of logs and in stages.

use crate::checker::Checker;
use crate::{Config, Logs, Parse};
use logs::parse::Parser;
use model::pattern::Budget;

pub(super) fn check(config: &Config, checker: &mut Checker<'_>) {
    let mut budget = Budget::default();
    for (path, parse) in config.logs.iter().flat_map(Logs::parsers) {
        let Some(settings) = parse.of_source() else { continue };
        if settings.source.is_some() {
            let message = format!("`{path}.source` cannot be used, because a source has no fields before it is parsed");
            checker.error(&format!("{path}.source"), message, "add a stage with `parse` to `process`");
        }
        let parser = Parser::new(&path, &settings, &[], &mut budget);
        for warning in parser.iter().flat_map(Parser::warnings) {
            let path = format!("{path}.{}", warning.path);
            checker.warning(&path, format!("`{path}` {}", warning.why), warning.help);
        }
        for error in parser.err().into_iter().flatten() {
            let path = format!("{path}.{}", error.path);
            checker.error(&path, format!("`{path}` {}", error.why), error.help);
        }
    }
}

/// Reports the keys that a stage cannot have.
pub(super) fn check_in_stage(parse: &Parse, path: &str, checker: &mut Checker<'_>) {
    if matches!(parse, Parse::Rules(rules) if rules.unwrap == Some(true)) {
        let message = format!("`{path}.unwrap` has no effect, because lines are unwrapped before the stages");
        checker.error(&format!("{path}.unwrap"), message, "move it to the `parse` of the source in `logs`");
    }
}
