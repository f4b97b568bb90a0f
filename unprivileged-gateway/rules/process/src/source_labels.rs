//! Makes the labels of a record from the fields that its source provides, such as the header of a syslog message.
//!
//! The fixed labels come first, then the fields that are copied, and then the relabelling rules. The rules see each
//! field as a label with the source's prefix, and labels that begin with `__` are removed afterwards. This is slow
//! compared with receiving a record, so a source should cache the result.

use crate::Pairs;
use metrics::relabel::Rules;
use model::labels::LabelsBuilder;

#[derive(Clone, Debug)]
pub struct SourceLabels {
    pub fixed: Pairs,
    /// Pairs of a label and the field that is its value.
    pub copied: Pairs,
    pub rules: Rules,
    pub prefix: &'static str,
}

impl SourceLabels {
    /// Returns the labels, sorted by name, or `None` if a rule drops the record.
    pub fn of(&self, fields: &[(&str, &str)]) -> Option<Pairs> {
        let mut labels = LabelsBuilder::default();
        for (name, value) in &self.fixed {
            labels.set(name, value);
        }
        for (label, field) in &self.copied {
            if let Some((_, value)) = fields.iter().find(|(name, value)| name == field && !value.is_empty()) {
                labels.set(label, value);
            }
        }
        if !self.rules.is_empty() {
            for (name, value) in fields {
                let name = name.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
                labels.set(&format!("{}{name}", self.prefix), value);
            }
            if !self.rules.apply(&mut labels) {
                return None;
            }
        }
        let visible = labels.iter().filter(|(name, _)| !name.starts_with("__"));
        Some(visible.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use metrics::relabel::{Action, Rule};

    #[test]
    fn rules_see_the_fields_and_follow_the_fixed_and_copied_labels() {
        let pairs = |pairs: &[(&str, &str)]| pairs.iter().map(|(a, b)| ((*a).into(), (*b).into())).collect::<Pairs>();
        let rule = |field: &str| Rule { source_labels: vec![format!("__x_{field}")], ..Rule::default() };
        let drop = Rule { action: Action::Drop, regex: "cron".into(), ..rule("app_name") };
        let rules = Rules::new(&[drop, Rule { target_label: "app".into(), ..rule("app_name") }]).unwrap();
        let fixed = pairs(&[("job", "a"), ("host", "unknown")]);
        let copied = pairs(&[("host", "hostname")]);
        let labels = SourceLabels { fixed, copied, rules, prefix: "__x_" };
        let expected = pairs(&[("app", "su"), ("host", "sw1"), ("job", "a")]);
        assert_eq!(labels.of(&[("hostname", "sw1"), ("app.name", "su")]), Some(expected));
        assert_eq!(labels.of(&[("hostname", "")]), Some(pairs(&[("host", "unknown"), ("job", "a")])));
        assert_eq!(labels.of(&[("app_name", "cron")]), None);
    }
}
