//! Reads a template of Go that chooses among constants, such as `{{ if eq .a "x" }}1{{ else }}2{{ end }}`.

use super::is_identifier;

/// The result for the records in which a field has one of the values.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Branch<F> {
    pub(super) field: F,
    pub(super) values: Vec<String>,
    pub(super) result: String,
}

/// Returns the branches and the result for all other records, or `None` if the template does more than that.
pub(super) fn read(template: &str) -> Option<(Vec<Branch<&str>>, &str)> {
    let parts = actions(template)?;
    let (branches, default) = match &parts[..] {
        [branches @ .., ("else", default), ("end", "")] => (branches, *default),
        [branches @ .., ("end", "")] => (branches, ""),
        _ => return None,
    };
    let branch =
        |(at, (action, result))| branch(str::strip_prefix(action, if at == 0 { "if " } else { "else if " })?, result);
    let branches = branches.iter().copied().enumerate().map(branch).collect::<Option<Vec<_>>>()?;
    (!branches.is_empty()).then_some((branches, default))
}

/// Returns each action with the text that follows it. A `-` at an end of an action removes the spaces beside it.
fn actions(template: &str) -> Option<Vec<(&str, &str)>> {
    let mut parts: Vec<(&str, &str)> = Vec::new();
    for part in template.trim_end_matches('\n').strip_prefix("{{")?.split("{{") {
        let (action, text) = part.split_once("}}")?;
        if let Some((_, before)) = parts.last_mut().filter(|_| action.starts_with("- ")) {
            *before = before.trim_end();
        }
        parts.push((action.trim_matches('-').trim(), if action.ends_with(" -") { text.trim_start() } else { text }));
    }
    Some(parts)
}

/// Reads a condition such as `eq .a "x" "y"`.
fn branch<'t>(condition: &'t str, result: &str) -> Option<Branch<&'t str>> {
    let (field, mut rest) = condition.trim_start().strip_prefix("eq .")?.split_once(' ')?;
    let mut values = Vec::new();
    while !rest.is_empty() {
        let (value, after) = rest.trim_start().strip_prefix('"')?.split_once('"')?;
        values.push(value.to_owned());
        rest = after;
    }
    let is_plain = is_identifier(field) && !result.is_empty() && values.iter().all(|value| !value.contains('\\'));
    is_plain.then(|| Branch { field, values, result: result.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_choices_among_constants_are_read() {
        let shown = |template| {
            let (branches, default) = read(template)?;
            let one = |it: &Branch<&str>| format!("{}={}:{} ", it.field, it.values.join("|"), it.result);
            Some(branches.iter().map(one).collect::<String>() + default)
        };
        let all = [
            (r#"{{ if eq .a "x" }}1{{ else if eq .b "y" "z" }}2{{ else }}3{{ end }}"#, Some("a=x:1 b=y|z:2 3")),
            (r#"{{- if eq .a "x" -}} 1 {{- end }}"#, Some("a=x:1 ")),
            (r#"{{ if eq .a "x" }}{{ .b }}{{ end }}"#, None),
            (r#"{{ if ne .a "x" }}1{{ end }}"#, None),
            (r#"{{ if eq .a .b }}1{{ end }}"#, None),
            (r#"{{ if eq .a "x" }}1{{ end }}s"#, None),
            ("{{ end }}", None),
        ];
        for (template, expected) in all {
            assert_eq!(shown(template).as_deref(), expected, "{template}");
        }
    }
}
