//! Warns about a stage that hides a field by which a destination routes, because new records are routed after it.
//!
//! Limitation: `'*'` may match any value, so it counts only for a field that is named like one of its detectors.

use crate::Config;
use crate::checker::Checker;
use process::route::Route;
use process::{Action, NamePattern, Secret};

pub(super) fn check(config: &Config, path: &str, stage: &process::Stage, checker: &mut Checker<'_>) {
    let names = hidden_names(&stage.action);
    if names.is_empty() {
        return;
    }

    let signal = stage.signal.signal();
    for (name, to) in config.send.all().filter(|(_, to)| to.signals().contains(&signal)) {
        // An invalid route has errors of its own.
        let Some(route) = to.routing().route().and_then(|settings| Route::new(&settings, signal).ok()) else {
            continue;
        };
        let is_read = |hidden: &&String| route.reads_key(&|key| NamePattern::new(hidden).matches(key.as_bytes()));
        let Some(hidden) = names.iter().find(is_read) else { continue };

        let message = format!(
            "stage `{}` hides `{hidden}`, by which `send.{}.{name}` routes, so new records may be filtered or reach \
             another tenant",
            stage.name,
            to.kind()
        );
        let help = "let an earlier stage `set` another field that says where a record goes, and route by that";
        checker.warning(path, message, help);
    }
}

/// Returns the patterns of the names whose values an action hides.
fn hidden_names(action: &Action) -> Vec<String> {
    let secrets = match action {
        Action::Delete(names) => return names.clone(),
        Action::Redact(secrets, _) => secrets,
        _ => return Vec::new(),
    };

    let mut names = Vec::new();
    for (field, secret) in secrets {
        match (field.as_str(), secret) {
            ("*", Secret::Detected(detectors)) => names.extend(detectors.iter().map(|name| format!("*{name}*"))),
            ("*" | "line", _) => {}
            _ => names.push(field.clone()),
        }
    }
    names
}
