//! Recognises files that only wrap a configuration, and explains how to extract it. Converted as they are, they would
//! give an empty result.

use crate::source::SyntaxError;
use crate::value::{Body, Setting};

/// Returns an error if the file only wraps a configuration.
pub(crate) fn detect(file: &Body) -> Option<SyntaxError> {
    let extract = |entry: &Setting, path: &str| {
        let help = format!("extract it with `yq -r '.{path}' FILE`, and convert the result");
        SyntaxError::new(entry.at, format!("the configuration is below `{path}`"), help)
    };
    if let Some(entry) = file.peek("apiVersion").and_then(|_| find(file, "data")?.value.body()?.0.first()) {
        return Some(extract(entry, &format!("data.\"{}\"", entry.name)));
    }
    let parts = [("spec.values", "spec.values"), ("spec.config", "spec.config"), ("alloy.alloy.configMap", "alloy")];
    if let Some((entry, path)) = parts.into_iter().find_map(|(sign, path)| Some((find(file, sign)?, path))) {
        return Some(extract(entry, path));
    }
    let entry = file.peek("mode").and(file.peek("config").or(file.peek("presets")))?;
    let help = "the chart adds presets and defaults, so convert the configuration in the ConfigMap that `helm \
        template` prints";
    Some(SyntaxError::new(entry.at, "this file contains values of the OpenTelemetry Collector's Helm chart", help))
}

fn find<'a>(body: &'a Body, path: &str) -> Option<&'a Setting> {
    match path.split_once('.') {
        Some((first, rest)) => find(body.peek(first)?.value.body()?, rest),
        None => body.peek(path),
    }
}
