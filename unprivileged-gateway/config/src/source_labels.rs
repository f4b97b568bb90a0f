//! Compiles and checks the keys `labels`, `field_labels` and `relabel`, which several sources of logs share.

use crate::Relabel;
use crate::check_send::is_label;
use crate::checker::Checker;
use metrics::relabel::{Rule, RuleError, Rules};
use process::source_labels::SourceLabels;
use std::collections::BTreeMap;

/// The values of the three keys in one section.
#[derive(Clone, Copy, Debug)]
pub struct LabelKeys<'a> {
    pub labels: &'a BTreeMap<String, String>,
    /// The field of each label.
    pub field_labels: &'a BTreeMap<String, String>,
    pub relabel: &'a [Relabel],
}

impl LabelKeys<'_> {
    /// `prefix` turns the name of a field into the label that the rules see.
    pub fn compile(self, prefix: &'static str) -> Result<SourceLabels, RuleError> {
        let pairs = |map: &BTreeMap<String, String>| map.clone().into_iter().collect();
        let rules: Vec<Rule> = self.relabel.iter().map(Relabel::rule).collect();
        Ok(SourceLabels {
            fixed: pairs(self.labels),
            copied: pairs(self.field_labels),
            rules: Rules::new(&rules)?,
            prefix,
        })
    }

    pub(crate) fn check(self, section: &str, checker: &mut Checker<'_>) {
        for (key, labels) in [("labels", self.labels), ("field_labels", self.field_labels)] {
            for name in labels.keys().filter(|name| !is_label(name)) {
                let help = "use letters, digits and `_`, and do not start with a digit or `__`";
                checker.error(&format!("{section}.{key}.{name}"), format!("`{name}` is not a valid label name"), help);
            }
        }
        if let Err(bad) = self.compile("") {
            let at = format!("{section}.relabel.{}", bad.at);
            let help = "rules have the same syntax as Prometheus' relabel_configs";
            checker.error(&at, format!("`{at}` is invalid: {}", bad.why), help);
        }
    }
}
