//! Compiles the keys `labels`, `field_labels` and `relabel`, which several sources of logs share.

use crate::Relabel;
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
}

type Names = BTreeMap<String, String>;

/// Returns `labels` with a `job`, and `field_labels` or else the `usual` pairs of a label and a field.
pub(crate) fn with_defaults(
    labels: &Names,
    field_labels: Option<&Names>,
    job: &str,
    usual: &[(&str, &str)],
) -> (Names, Names) {
    let mut labels = labels.clone();
    labels.entry("job".to_owned()).or_insert_with(|| job.to_owned());
    // A label that the operator has fixed is not replaced by a default.
    let usual = usual.iter().filter(|(label, _)| !labels.contains_key(*label));
    let usual = usual.map(|(label, field)| ((*label).to_owned(), (*field).to_owned())).collect();
    (labels, field_labels.cloned().unwrap_or(usual))
}
