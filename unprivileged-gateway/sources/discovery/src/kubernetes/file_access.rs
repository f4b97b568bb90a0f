//! Decides which objects of the Prometheus operator may name files of the gateway.
//!
//! An object chooses both the file and the address to which it is sent, so its author could read every credential of
//! the gateway. The decision depends only on the object's namespace, and is the same for all four kinds.

use crate::secrets::SecretLookupError;
use config::Scrape;
use std::collections::BTreeSet;

/// The namespaces whose objects may name files. `section` is the one that an error tells the operator to change.
pub(super) enum FileAccess {
    All,
    Trusted { namespaces: BTreeSet<String>, section: &'static str },
    Closed { section: &'static str },
}

impl FileAccess {
    pub(super) fn new(scrape: &Scrape, own_namespace: Option<&str>) -> FileAccess {
        let section_with = |files| scrape.operator_sections().find(|(_, monitors)| monitors.files == Some(files));
        if let Some((section, _)) = section_with(false) {
            return FileAccess::Closed { section };
        }
        if section_with(true).is_some() {
            return FileAccess::All;
        }

        let listed = scrape.operator_sections().flat_map(|(_, monitors)| monitors.trusted_namespaces.clone());
        let namespaces = listed.chain(own_namespace.map(str::to_owned)).collect();
        // Adding the key to an absent section would also enable that kind of object.
        let section = scrape.operator_sections().next().map_or("scrape.servicemonitors", |(section, _)| section);
        FileAccess::Trusted { namespaces, section }
    }

    pub(super) fn check(&self, namespace: &str) -> Result<(), SecretLookupError> {
        match self {
            FileAccess::All => Ok(()),
            FileAccess::Trusted { namespaces, .. } if namespaces.contains(namespace) => Ok(()),
            FileAccess::Trusted { section, .. } => {
                Err(SecretLookupError::UntrustedNamespace { namespace: namespace.to_owned(), section })
            }
            FileAccess::Closed { section } => Err(SecretLookupError::FilesClosed { section }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn allowed(scrape: Value) -> Vec<&'static str> {
        let access = FileAccess::new(&serde_json::from_value(scrape).unwrap(), Some("own"));
        ["own", "infra", "shop"].into_iter().filter(|namespace| access.check(namespace).is_ok()).collect()
    }

    #[test]
    fn the_settings_of_all_sections_decide_which_namespaces_may_name_files() {
        let listed = json!({ "trusted_namespaces": ["infra"] });
        assert_eq!(allowed(json!({ "servicemonitors": {} })), ["own"]);
        assert_eq!(allowed(json!({ "servicemonitors": {}, "probes": listed })), ["own", "infra"]);
        assert_eq!(allowed(json!({ "servicemonitors": {}, "probes": { "files": true } })), ["own", "infra", "shop"]);
        assert!(allowed(json!({ "servicemonitors": listed, "probes": { "files": false } })).is_empty());
        assert!(allowed(json!({ "servicemonitors": { "files": true }, "probes": { "files": false } })).is_empty());
    }
}
