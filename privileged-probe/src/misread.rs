//! Finds patterns and environment variables that the probe accepts, but that probably do not do what was meant.

use crate::cli::Cli;
use crate::pod_log::split_at_commas;
use clap::CommandFactory;

/// Describes the syntax of another language in a glob pattern. The text continues a sentence about the pattern.
pub(crate) fn in_pattern(pattern: &str) -> Option<&'static str> {
    let pattern = without_sets(pattern);
    if pattern.contains("${") {
        return Some("matches `${` as text, because variables are not expanded; write the value itself");
    }
    if pattern.contains("\\.") || pattern.ends_with('$') {
        return Some("matches `\\` and `$` as text, because it is not a regular expression; write a glob such as *.gz");
    }
    if pattern.matches('{').count() != pattern.matches('}').count() {
        return Some("has a brace without a partner, which is matched as text; write alternatives as *.{gz,tmp}");
    }
    if split_at_commas(&pattern).len() > 1 {
        return Some("matches only paths with a comma; write a list of patterns, or `[,]` if the comma is meant");
    }
    None
}

/// Replaces each `[...]` with `?`, because its characters are meant literally.
fn without_sets(mut pattern: &str) -> String {
    let mut parts = Vec::new();
    while let Some((before, rest)) = pattern.split_once('[')
        && let Some((_, after)) = rest.split_once(']')
    {
        parts.push(before);
        pattern = after;
    }
    parts.push(pattern);
    parts.join("?")
}

/// Returns a warning for each variable that nearly has the name of one of the probe's.
pub(crate) fn variables() -> Vec<String> {
    let command = Cli::command();
    let known: Vec<&str> = command.get_arguments().filter_map(|flag| flag.get_env()?.to_str()).collect();
    let mut warnings = Vec::new();

    for (name, _) in std::env::vars_os() {
        let name = name.to_string_lossy();
        // Kubernetes sets these for each Service whose name begins with `bulkhead`.
        if name.contains("PORT") || name.contains("_SERVICE_") || known.contains(&&*name) {
            continue;
        }
        if let Some(meant) = known.iter().find(|known| resembles(&name, known)) {
            warnings.push(format!("the unknown environment variable {name} is ignored; did you mean {meant}?"));
        }
    }
    warnings
}

/// Whether a name has a further word, or differs by one wrong, missing, surplus or swapped letter.
fn resembles(name: &str, known: &str) -> bool {
    let common = name.bytes().zip(known.bytes()).take_while(|(a, b)| a == b).count();
    match (&name.as_bytes()[common..], &known.as_bytes()[common..]) {
        ([b'_', ..], []) => true,
        ([a, b, rest @ ..], [c, d, other @ ..]) if (a, b, rest) == (d, c, other) => true,
        (rest, other) => {
            rest.get(1..) == other.get(1..) || rest.get(1..) == Some(other) || other.get(1..) == Some(rest)
        }
    }
}
