//! The active configuration, previews of another one, and the process log.

use std::collections::BTreeMap;

serializable!(
    /// The active configuration with secrets masked, and the changes that have not been applied.
    pub struct ConfigResponse {
        #[serde(flatten)]
        pub active: ActiveConfig,
        /// The latest reload, if it failed.
        pub refused: Option<FailedReload>,
        /// The keys whose new value takes effect only after a restart.
        pub needs_restart: Vec<&'static str>,
        /// The changed values of those keys.
        pub waiting: Vec<KeyChange>,
    }

    /// The active configuration, with secrets masked.
    #[derive(Default)]
    pub struct ActiveConfig {
        pub yaml: String,
        pub files: Vec<String>,
        pub explain: Vec<ConfigValue>,
    }

    /// One value and its origin, as `gateway config print --explain` lists it.
    #[derive(PartialEq, Eq)]
    pub struct ConfigValue {
        pub path: String,
        pub value: String,
        #[cfg_attr(test, schemars(extend("enum" = ["default", "file", "env", "flag"])))]
        pub layer: &'static str,
        /// The origin, such as `gateway.yaml:3`, `BULKHEAD_HTTP` or `--http`. For a default, it names what determined
        /// the value, or is empty.
        #[serde(rename = "where")]
        pub place: String,
    }

    #[derive(serde::Deserialize)]
    #[serde(deny_unknown_fields)]
    pub struct DiffRequest {
        /// The name and contents of each file.
        pub files: Vec<(String, String)>,
        /// The environment variables that the files refer to.
        #[serde(default)]
        pub variables: BTreeMap<String, String>,
    }

    /// Lines of a log on which the active rules are tried.
    #[derive(serde::Deserialize)]
    #[serde(deny_unknown_fields)]
    pub struct SampleRequest {
        pub text: String,
        /// The name of a set of files, `pods`, or a container as `NAMESPACE/POD/CONTAINER`. Without it, `logs.parse`
        /// applies.
        #[serde(default)]
        pub source: Option<String>,
        /// Settings of `parse` in YAML, which replace those of the source.
        #[serde(default)]
        pub parse: Option<String>,
    }

    pub struct SampleResponse {
        pub records: Vec<SampleRecord>,
    }

    /// A record of a sample as destinations would get it.
    pub struct SampleRecord {
        /// The number of its first line in the sample, from 1.
        pub line_number: u64,
        /// The time in RFC 3339.
        pub time: String,
        /// Whether the time comes from the sample. Otherwise it is the time of reading.
        pub has_own_time: bool,
        /// The format that was recognised, if the record was parsed.
        pub format: Option<String>,
        /// Where the time and the level come from, in words such as `the format`.
        pub time_from: String,
        pub level_from: Option<String>,
        pub level: Option<String>,
        pub trace_id: Option<String>,
        pub span_id: Option<String>,
        pub labels: BTreeMap<String, String>,
        pub metadata: BTreeMap<String, String>,
        pub line: String,
        /// The stage that drops the record.
        pub dropped_by: Option<String>,
        /// The rules that could not be applied in full, each with the reason.
        pub failures: Vec<String>,
        pub steps: Vec<SampleStep>,
    }

    /// The result of one statement of a `transform`.
    pub struct SampleStep {
        pub rule: String,
        pub statement: String,
        /// This is false if the statement's condition does not hold, or if it has failed.
        pub has_run: bool,
        pub failure: Option<String>,
        /// The value of each path that the statements of the rule have changed so far.
        pub fields: BTreeMap<String, String>,
    }
);

deserializable!(
    pub struct FailedReload {
        pub at_ms: u64,
        /// The error, as `gateway check` prints it.
        pub text: String,
    }

    /// An estimate of what another configuration would change.
    pub struct DiffResponse {
        pub changes: Vec<KeyChange>,
        /// Whether the configurations are identical, including their secrets.
        pub is_same: bool,
        /// The keys whose new value would take effect only after a restart.
        pub needs_restart: Vec<String>,
        /// The URL and job of each target that would be added.
        pub targets_won: Vec<String>,
        /// The URL and job of each target that would be removed.
        pub targets_lost: Vec<String>,
        pub drops: Vec<DroppedShare>,
        /// What the changed stages and destinations would have done to the stored records of the last hour.
        pub effect: Option<crate::RuleEffect>,
        pub notes: Vec<String>,
    }

    /// A changed key, with secrets masked. A value is null if the key is absent on that side.
    pub struct KeyChange {
        pub path: String,
        pub old: Option<String>,
        pub new: Option<String>,
        pub needs_restart: bool,
    }

    /// How many recent records or series the new rules would drop.
    pub struct DroppedShare {
        /// Describes the rules and the data that they were tried on.
        pub by: String,
        pub dropped: u64,
        pub of: u64,
    }

    pub struct ProcessLogResponse {
        /// The log filter, in the syntax of `gateway log-level`.
        pub level: String,
        /// The latest lines, separated by newlines.
        pub lines: String,
    }

    pub struct LogLevelResponse {
        /// The log filter that is now in effect.
        pub level: String,
    }
);
