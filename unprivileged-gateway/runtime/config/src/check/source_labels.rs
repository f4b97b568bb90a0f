//! Validates the keys `labels`, `field_labels` and `relabel`, which several sources of logs share.

use crate::LabelKeys;
use crate::checker::Checker;
use crate::checker::names::is_label;

impl LabelKeys<'_> {
    pub(super) fn check(self, section: &str, checker: &mut Checker<'_>) {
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
