//! Reads a template of Go that chooses among constants, such as `{{ if eq .a "x" }}1{{ else }}2{{ end }}`.
//!
//! A condition may compare fields with texts, and combine such tests with `and`, `or` and `not`.

use crate::graph::exactly;
use crate::names::is_identifier;

/// The maximum number of alternatives in one condition, each of which becomes a stage, and of nested parentheses.
const ALTERNATIVES_MAX: usize = 16;
const DEPTH_MAX: usize = 8;

/// The test that a field matches an expression, or that it does not. The expression is not anchored.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Comparison<F> {
    pub(super) field: F,
    pub(super) regex: String,
    pub(super) is_negated: bool,
}

/// The result for the records that pass all comparisons. A condition with `or` gives several branches.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Branch<F> {
    pub(super) comparisons: Vec<Comparison<F>>,
    pub(super) result: String,
}

/// A condition that holds if all comparisons of one of the lists do.
type Alternatives<'t> = Vec<Vec<Comparison<&'t str>>>;

/// A word, a text in quotes, or what is in a pair of parentheses.
enum Term<'t> {
    Word(&'t str),
    Text(&'t str),
    Call(Vec<Term<'t>>),
}

/// Returns the branches and the result for all other records, or `None` if the template does more than that.
pub(super) fn read(template: &str) -> Option<(Vec<Branch<&str>>, &str)> {
    let parts = actions(template)?;
    let (branches, default) = match &parts[..] {
        [branches @ .., ("else", default), ("end", "")] => (branches, *default),
        [branches @ .., ("end", "")] => (branches, ""),
        _ => return None,
    };
    let branch = |(at, (action, result))| {
        branches_of(str::strip_prefix(action, if at == 0 { "if " } else { "else if " })?, result)
    };
    let branches = branches.iter().copied().enumerate().map(branch).collect::<Option<Vec<_>>>()?.concat();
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

fn branches_of<'t>(mut text: &'t str, result: &str) -> Option<Vec<Branch<&'t str>>> {
    let terms = terms(&mut text, 0).filter(|_| text.is_empty() && !result.is_empty())?;
    let branch = |comparisons| Branch { comparisons, result: result.to_owned() };
    Some(condition(&terms, false)?.into_iter().map(branch).collect())
}

/// Reads up to a closing parenthesis or the end, and leaves the rest in `rest`.
fn terms<'t>(rest: &mut &'t str, depth: usize) -> Option<Vec<Term<'t>>> {
    let mut all = Vec::new();
    loop {
        *rest = rest.trim_start();
        let term;
        (term, *rest) = match rest.chars().next() {
            None | Some(')') => return Some(all),
            Some('(') if depth < DEPTH_MAX => {
                let mut inner = &rest[1..];
                (Term::Call(terms(&mut inner, depth + 1)?), inner.strip_prefix(')')?)
            }
            Some(quote @ ('"' | '`')) => {
                let (text, after) =
                    rest[1..].split_once(quote).filter(|(text, _)| quote == '`' || !text.contains('\\'))?;
                (Term::Text(text), after)
            }
            Some('(') => return None,
            Some(_) => {
                let (word, after) = rest.split_at(rest.find([' ', '\n', '\t', '(', ')']).unwrap_or(rest.len()));
                (Term::Word(word), after)
            }
        };
        all.push(term);
    }
}

/// Returns the alternatives of a call, or of its negation.
fn condition<'t>(call: &[Term<'t>], is_negated: bool) -> Option<Alternatives<'t>> {
    let of_operand = |term, is_negated| condition(std::slice::from_ref(term), is_negated);
    let (operand, regex, is_opposite) = match call {
        [Term::Call(inner)] => return condition(inner, is_negated),
        [Term::Word("not"), operand] => return of_operand(operand, !is_negated),
        [Term::Word(function @ ("and" | "or")), operands @ ..] => {
            let all = operands.iter().map(|operand| of_operand(operand, is_negated)).collect::<Option<Vec<_>>>()?;
            return combined(all, (*function == "and") != is_negated);
        }
        [Term::Word(function @ ("eq" | "ne")), operand, values @ ..] if !values.is_empty() => {
            let text = |value: &Term<'_>| if let Term::Text(text) = value { Some(exactly(text)) } else { None };
            let regex = values.iter().map(text).collect::<Option<Vec<_>>>()?.join("|");
            let regex = if values.len() > 1 { format!("^(?:{regex})$") } else { format!("^{regex}$") };
            (operand, regex, *function == "ne")
        }
        [Term::Word("contains"), Term::Text(text), operand] => (operand, exactly(text), false),
        [Term::Word("hasPrefix"), Term::Text(text), operand] => (operand, format!("^{}", exactly(text)), false),
        [Term::Word("hasSuffix"), Term::Text(text), operand] => (operand, format!("{}$", exactly(text)), false),
        [Term::Word("regexMatch"), Term::Text(regex), operand] => (operand, (*regex).to_owned(), false),
        [operand] => (operand, "^$".to_owned(), true),
        _ => return None,
    };

    let (name, regex) = match operand {
        Term::Word(name) => (*name, regex),
        Term::Call(inner) => match inner[..] {
            [Term::Word("lower" | "ToLower"), Term::Word(name)] if regex == regex.to_lowercase() => {
                (name, format!("(?i){regex}"))
            }
            _ => return None,
        },
        Term::Text(_) => return None,
    };
    let field = name.strip_prefix('.').filter(|field| is_identifier(field))?;
    Some(vec![vec![Comparison { field, regex, is_negated: is_negated != is_opposite }]])
}

/// Returns the condition that all of these hold, or that one does.
fn combined(conditions: Vec<Alternatives<'_>>, needs_all: bool) -> Option<Alternatives<'_>> {
    let mut conditions = conditions.into_iter();
    let first = conditions.next()?;
    conditions.try_fold(first, |before, next| {
        let pairs = || before.iter().flat_map(|one| next.iter().map(move |other| [&one[..], other].concat())).collect();
        let all: Alternatives<'_> = if needs_all { pairs() } else { [before.clone(), next.clone()].concat() };
        (all.len() <= ALTERNATIVES_MAX).then_some(all)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_choices_among_constants_are_read() {
        let shown = |template| {
            let (branches, default) = read(template)?;
            let test =
                |it: &Comparison<&str>| format!("{}{}{}", it.field, if it.is_negated { "!" } else { "=" }, it.regex);
            let one = |it: &Branch<&str>| {
                format!("{}:{} ", Vec::from_iter(it.comparisons.iter().map(test)).join("&"), it.result)
            };
            Some(branches.iter().map(one).collect::<String>() + default)
        };
        let all = [
            (r#"{{ if eq .a "x" }}1{{ else if eq .b "y" "z" }}2{{ else }}3{{ end }}"#, Some("a=^x$:1 b=^(?:y|z)$:2 3")),
            (r#"{{- if eq .a "x" -}} 1 {{- end }}"#, Some("a=^x$:1 ")),
            (r#"{{ if eq .a "x" }}{{ .b }}{{ end }}"#, None),
            (r#"{{ if and (ne .a "x") (or .b (contains "." .c)) }}1{{ end }}"#, Some(r"a!^x$&b!^$:1 a!^x$&c=\.:1 ")),
            (r#"{{ if not (or (hasPrefix "x" .a) (contains "y" (lower .b))) }}1{{ end }}"#, Some("a!^x&b!(?i)y:1 ")),
            (r#"{{ if contains "Y" (lower .b) }}1{{ end }}"#, None),
            (r#"{{ if (eq .a "x" }}1{{ end }}"#, None),
            (r#"{{ if eq .a .b }}1{{ end }}"#, None),
            (r#"{{ if eq .a "x" }}1{{ end }}s"#, None),
            ("{{ end }}", None),
        ];
        for (template, expected) in all {
            assert_eq!(shown(template).as_deref(), expected, "{template}");
        }
    }
}
