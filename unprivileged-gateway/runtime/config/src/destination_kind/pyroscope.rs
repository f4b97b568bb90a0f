//! Settings of `send.pyroscope`.

use super::checks::{external_labels, tls_agrees};
use super::settings::{Facts, KindFacts, KindSettings};
use crate::checker::Checker;
use crate::checker::connection::url;
use crate::destination::with_path;
use crate::unit::{self, SizeText};
use crate::yaml_tree::join;
use crate::{Common, Tenant};
use model::destination::ExportProtocol;
use model::signal::Signal;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A destination that receives profiles through Pyroscope's push API.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Pyroscope {
    /// The base URL, such as `http://pyroscope:4040`. The path `/push.v1.PusherService/Push` is appended.
    #[schemars(extend("format" = "url"))]
    pub url: String,
    /// The tenant ID, which is sent in the `X-Scope-OrgID` header, or a map that chooses one for each record. If not
    /// set, the header is omitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<Tenant>,
    /// Labels to add to every profile. They replace a profile's own label of the same name. Labels with an empty value
    /// are omitted.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "unit::filled_labels")]
    #[schemars(with = "BTreeMap<String, unit::FreeText>")]
    pub external_labels: BTreeMap<String, String>,
    /// The limits of this Pyroscope. Profiles that exceed them are quarantined without being sent.
    #[serde(default)]
    pub limits: PyroscopeLimits,
    #[serde(flatten)]
    pub common: Common,
}

/// The limits of a Pyroscope destination. The defaults match Pyroscope's own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PyroscopeLimits {
    /// The maximum size of a profile before compression.
    #[serde(with = "unit::size")]
    #[schemars(with = "SizeText")]
    pub profile: u64,
    /// The maximum number of labels per profile.
    pub label_names: u32,
    /// The maximum length of a label name.
    #[serde(with = "unit::size")]
    #[schemars(with = "SizeText")]
    pub label_name: u64,
    /// The maximum length of a label value.
    #[serde(with = "unit::size")]
    #[schemars(with = "SizeText")]
    pub label_value: u64,
}

impl Default for PyroscopeLimits {
    fn default() -> PyroscopeLimits {
        PyroscopeLimits { profile: 4 << 20, label_names: 30, label_name: 1024, label_value: 2048 }
    }
}

impl KindSettings for Pyroscope {
    fn kind_facts() -> KindFacts {
        KindFacts { takes_ingest: true, ..KindFacts::default() }
    }

    fn facts(&self) -> Facts<'_> {
        Facts {
            protocol: ExportProtocol::PyroscopePush,
            tenant: self.tenant.as_ref(),
            address_that_may_loop: Some(("url", &self.url)),
            ..Facts::new(&self.common, &[Signal::Profiles])
        }
    }

    fn url(&self) -> String {
        with_path(&self.url, "/push.v1.PusherService/Push")
    }

    fn secret_parts(&mut self) -> (Vec<&mut String>, &mut Common) {
        (vec![&mut self.url], &mut self.common)
    }

    fn check(&self, checker: &mut Checker<'_>, path: &str) {
        if let Some(uri) = url(checker, &join(path, "url"), &self.url) {
            tls_agrees(checker, path, "url", uri.scheme_str() == Some("https"), &self.common);
            if uri.path().ends_with("/Push") || uri.path().ends_with("/ingest") {
                let message = format!("`{path}.url` includes the push path, which is appended automatically");
                checker.warning(&join(path, "url"), message, "use the base URL, such as http://HOST:4040");
            }
        }
        external_labels(checker, path, self.external_labels.keys());
        let limits = &self.limits;
        checker.at_least(&format!("{path}.limits.profile"), limits.profile, 1 << 10);
        let sizes = [("label_name", limits.label_name), ("label_value", limits.label_value)];
        for (key, value) in &sizes {
            checker.at_least(&format!("{path}.limits.{key}"), *value, 1);
        }
        if limits.label_names == 0 {
            let message = "the label limit is 0, but a profile needs at least one label".to_owned();
            checker.error(&format!("{path}.limits.label_names"), message, "set it to 1 or more");
        }
    }
}
