//! Settings of `send.loki`.

use super::checks::{external_labels, tls_agrees};
use super::settings::{Facts, KindFacts, KindSettings};
use crate::checker::Checker;
use crate::checker::connection::url;
use crate::checker::names::is_label;
use crate::unit::{self, DurationText, SizeText};
use crate::yaml_tree::join;
use crate::{Common, Tenant};
use logs::chunk::FileLabels;
use model::destination::ExportProtocol;
use model::signal::Signal;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// By default, Loki rejects the lines of a stream that are older than its newest one by more than this.
const OUT_OF_ORDER_WINDOW: Duration = Duration::from_secs(3_600);

/// A destination that receives logs through Loki's push API.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Loki {
    /// The full push URL, such as `http://loki:3100/loki/api/v1/push`.
    #[schemars(extend("format" = "url"))]
    pub url: String,
    /// The tenant ID, which is sent in the `X-Scope-OrgID` header, or a map that chooses one for each record. If not
    /// set, the header is omitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<Tenant>,
    /// Labels to add to every stream. A record's own label of the same name takes precedence. Labels with an empty
    /// value are omitted.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "unit::filled_labels")]
    #[schemars(with = "BTreeMap<String, unit::FreeText>")]
    pub external_labels: BTreeMap<String, String>,
    /// The format of the line for an OTLP log record. `body` sends the body, with the other fields as structured
    /// metadata. `alloy_json` sends the record as JSON, as Alloy does.
    #[serde(default)]
    pub line: LineFormat,
    /// The labels of OTLP log records, as pairs of `LABEL: RESOURCE_ATTRIBUTE`. They replace the default labels. With
    /// `line: alloy_json`, they replace `namespace`, `pod`, `container` and `app`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<BTreeMap<String, unit::FreeText>>")]
    pub attribute_labels: Option<BTreeMap<String, String>>,
    /// The limits of this Loki. Records that exceed them are truncated or quarantined before they are sent.
    #[serde(default)]
    pub limits: LokiLimits,
    #[serde(flatten)]
    pub common: Common,
}

impl Loki {
    /// Returns the encoder's options. Together with the WAL records, they determine every byte that is sent.
    pub fn encoder_options(&self, files: Arc<FileLabels>) -> logs::loki::Options {
        let by_attribute = |(label, attribute): (&String, &String)| (attribute.clone(), label.clone());
        logs::loki::Options {
            files,
            attribute_labels: self.attribute_labels.as_ref().map(|all| all.iter().map(by_attribute).collect()),
            external_labels: self.external_labels.iter().map(|(k, v)| (k.clone(), v.clone())).collect(),
            line: match self.line {
                LineFormat::Body => logs::loki::LineFormat::Body,
                LineFormat::AlloyJson => logs::loki::LineFormat::AlloyJson,
            },
            limits: logs::loki::Limits {
                line_bytes: self.limits.line as usize,
                label_names: self.limits.label_names as usize,
                label_name_bytes: self.limits.label_name as usize,
                label_value_bytes: self.limits.label_value as usize,
                metadata_bytes: self.limits.metadata as usize,
                metadata_entries: self.limits.metadata_entries as usize,
            },
        }
    }
}

/// The format of the line for an OTLP log record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum LineFormat {
    #[default]
    Body,
    AlloyJson,
}

/// The limits of a Loki destination. The defaults match Loki's own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct LokiLimits {
    /// The maximum size of a line. Longer lines are truncated, marked and counted.
    #[serde(with = "unit::size")]
    #[schemars(with = "SizeText")]
    pub line: u64,
    /// The maximum number of labels per stream.
    pub label_names: u32,
    /// The maximum length of a label name.
    #[serde(with = "unit::size")]
    #[schemars(with = "SizeText")]
    pub label_name: u64,
    /// The maximum length of a label value.
    #[serde(with = "unit::size")]
    #[schemars(with = "SizeText")]
    pub label_value: u64,
    /// The maximum size of an entry's structured metadata, counting names and values. Long values are truncated to fit.
    #[serde(with = "unit::size")]
    #[schemars(with = "SizeText")]
    pub metadata: u64,
    /// The maximum number of structured metadata pairs per entry. The longest pairs are omitted to fit. Use 0 if this
    /// Loki does not store structured metadata.
    pub metadata_entries: u32,
    /// How long to retry a stream that is rate-limited, times out or gets 502 to 504 while other streams succeed. It is
    /// then quarantined.
    #[serde(with = "unit::duration")]
    #[schemars(with = "DurationText")]
    pub stream_patience: Duration,
    /// The age of the oldest line that this Loki accepts, which is its `reject_old_samples_max_age`. A release from an
    /// archive refuses to send older lines.
    #[serde(with = "unit::duration")]
    #[schemars(with = "DurationText")]
    pub age: Duration,
}

impl Default for LokiLimits {
    fn default() -> LokiLimits {
        LokiLimits {
            line: 256 * 1024,
            label_names: 15,
            label_name: 1024,
            label_value: 2048,
            metadata: 64 * 1024,
            metadata_entries: 128,
            stream_patience: Duration::from_secs(600),
            age: Duration::from_secs(7 * 86_400),
        }
    }
}

impl KindSettings for Loki {
    fn kind_facts() -> KindFacts {
        KindFacts { takes_loki_entries: true, ..KindFacts::default() }
    }

    fn facts(&self) -> Facts<'_> {
        Facts {
            protocol: ExportProtocol::LokiPush,
            tenant: self.tenant.as_ref(),
            address_that_may_loop: Some(("url", &self.url)),
            loki: Some(self),
            ..Facts::new(&self.common, &[Signal::Logs])
        }
    }

    fn url(&self) -> String {
        self.url.clone()
    }

    fn secret_parts(&mut self) -> (Vec<&mut String>, &mut Common) {
        (vec![&mut self.url], &mut self.common)
    }

    fn check(&self, checker: &mut Checker<'_>, path: &str) {
        if let Some(uri) = url(checker, &join(path, "url"), &self.url) {
            tls_agrees(checker, path, "url", uri.scheme_str() == Some("https"), &self.common);
            if matches!(uri.path(), "" | "/") {
                let message = format!("`{path}.url` has no path");
                checker.warning(&join(path, "url"), message, "Loki's push path is /loki/api/v1/push");
            }
        }
        external_labels(checker, path, self.external_labels.keys());
        for label in self.attribute_labels.iter().flat_map(|all| all.keys()).filter(|it| !is_label(it)) {
            let help = "write `LABEL: ATTRIBUTE`, as in `service_name: service.name`";
            checker.error(
                &format!("{path}.attribute_labels.{label}"),
                format!("`{label}` is not a valid label name"),
                help,
            );
        }

        let limits = &self.limits;
        let sizes = [("line", limits.line), ("label_name", limits.label_name), ("label_value", limits.label_value)];
        for (key, value) in &sizes {
            checker.at_least(&format!("{path}.limits.{key}"), *value, 1);
        }
        if limits.label_names == 0 {
            checker.error(
                &format!("{path}.limits.label_names"),
                "the label limit is 0, but a stream needs at least one label".to_owned(),
                "set it to 1 or more",
            );
        }
        if self.common.fresh_first.is_some_and(|window| window > OUT_OF_ORDER_WINDOW) {
            let at = join(path, "fresh_first");
            let message =
                format!("`{at}` is more than an hour, after which Loki by default rejects a stream's older lines");
            checker.warning(&at, message, "set it to less than half of Loki's `max_chunk_age`");
        }
    }
}
