//! Warns about paths, exemptions from a proxy, fields of parsers and relabelling rules that cannot work as written.

use super::{below, shape_of_entry, shape_of_item};
use crate::finding::{BoundedFindings, Finding};
use crate::schema::{self, Form, Schema};
use crate::validate::walk_part;
use crate::yaml_tree::{Node, Value};
use crate::{PARAMETER_LABEL_PREFIX, Relabel, RelabelAction};
use model::pattern::{Budget, Search};
use process::Template;

/// Checks the merged tree.
pub(crate) fn check_values(tree: &Node) -> Vec<Finding> {
    let mut walk = Walk::default();
    walk.visit(tree, schema::root(), "");
    walk.findings.all
}

#[derive(Default)]
struct Walk {
    /// Limits the cost of compiling the rules' regular expressions.
    budget: Budget,
    findings: BoundedFindings,
}

impl Walk {
    fn visit(&mut self, node: &Node, shape: &Schema, path: &str) {
        match (&node.value, shape) {
            (_, Schema::Conditions(_)) => {}
            (Value::Scalar(scalar), _) => self.check_text(node, &scalar.text, shape, path),
            // Only a relabelling rule has the key `modulus`.
            (_, Schema::Struct { fields, .. }) if fields.contains_key("modulus") => self.check_rule(node, shape, path),
            (Value::Map(entries), _) => {
                for entry in entries {
                    let Some(inner) = shape_of_entry(shape, entry) else { continue };
                    self.visit(&entry.node, inner, &below(path, &entry.key));
                }
            }
            (Value::List(items), _) => {
                let Some(inner) = shape_of_item(shape) else { return };
                for (at, item) in items.iter().enumerate() {
                    self.visit(item, inner, &below(path, &at.to_string()));
                }
            }
            _ => {}
        }
    }

    fn warn(&mut self, node: &Node, path: &str, why: &str, help: &str) {
        self.findings.push(Finding::warning(path, Some(node.place), format!("`{path}` {why}")).help(help));
    }

    fn check_text(&mut self, node: &Node, text: &str, shape: &Schema, path: &str) {
        let is_path = matches!(shape, Schema::Text(Form::Path | Form::PathOrEmpty));
        // An unexpanded `${NAME}` has a warning of its own.
        if is_path && text.starts_with(['~', '$']) && !text.starts_with("${") {
            let why = "is a relative path, because `~` and variables without braces, such as `$HOME`, are not expanded";
            self.warn(node, path, why, "write the full path, or use braces, as in `${HOME}/data`");
        }
        if path.ends_with(".parse.line") && text.contains("{{") {
            let why = "is read as the name of one field, and not as a template";
            self.warn(node, path, why, "write only the name, as in `line: msg`, or build the line with `transform`");
        }
        if path.ends_with(".no_proxy")
            && let Some(at) = text.split([',', ' ', '\n']).filter(|entry| !entry.is_empty()).position(exempts_nothing)
        {
            let why = format!("exempts nothing with its entry {}, which can match no host", at + 1);
            let help = "list domains, addresses and networks without a scheme, as in `example.org,10.0.0.0/8,db:5432`";
            self.warn(node, path, &why, help);
        }
    }

    fn check_rule(&mut self, node: &Node, shape: &Schema, path: &str) {
        // Skip an invalid rule, which validation reports.
        let walked = walk_part(node, shape, path);
        if !walked.findings.is_empty() || !walked.invalid_paths.is_empty() {
            return;
        }
        let Ok(rule) = serde_json::from_value::<Relabel>(walked.json) else { return };
        let default = Relabel::default();

        if rule.modulus != 0 && rule.action != RelabelAction::HashMod {
            let help = "set `action: hashmod`, or remove `modulus`";
            self.warn(node, path, "ignores `modulus`, because its action is not `hashmod`", help);
        }
        // A bare `action: drop` is the usual way to drop everything.
        let is_filter = matches!(rule.action, RelabelAction::Keep | RelabelAction::Drop);
        if is_filter && rule.source_labels.is_empty() && rule.regex != default.regex {
            let help = "name the labels that `regex` tests, as in `source_labels: [__name__]`";
            self.warn(node, path, "has no `source_labels`, so it drops either everything or nothing", help);
        }
        if matches!(rule.action, RelabelAction::Replace | RelabelAction::LabelMap) {
            self.check_template(node, path, &rule, "target_label", &rule.target_label);
            if rule.replacement != default.replacement {
                self.check_template(node, path, &rule, "replacement", &rule.replacement);
            }
        }
    }

    /// Warns about a mistaken reference to a group of the rule's `regex` in `text`, which is the value of `key`.
    fn check_template(&mut self, node: &Node, path: &str, rule: &Relabel, key: &str, text: &str) {
        if text.contains(['$', '\\'])
            && let Some(entry) = node.entry(key)
            && let Ok(regex) = Search::new(&rule.regex, &mut self.budget)
            && let Some((reference, effect)) = Template::mistake(text.as_bytes(), &regex)
        {
            let may_be_secret = node.is_expanded(key) || rule.target_label.starts_with(PARAMETER_LABEL_PREFIX);
            let shown = if may_be_secret { "a reference".to_owned() } else { format!("`{reference:.60}`") };
            self.warn(&entry.node, &below(path, key), &format!("has {shown}, which {effect}"), Template::HELP);
        }
    }
}

/// Whether an entry of `no_proxy` is neither `*`, an address, a network nor a domain.
fn exempts_nothing(entry: &str) -> bool {
    // Remove the port. An IPv6 address can have one only after a closing bracket.
    let host = match entry.rsplit_once(':') {
        Some((host, port)) if port.parse::<u16>().is_ok() && (host.ends_with(']') || !host.contains(':')) => host,
        _ => entry,
    };
    let host = host.trim_matches(['[', ']']);
    if host == "*" || model::network::parse_or_address(host).is_some() {
        return false;
    }
    let domain = host.trim_start_matches("*.");
    !domain.contains(char::is_alphabetic) || domain.contains(|c: char| !c.is_alphanumeric() && !"-_.".contains(c))
}
