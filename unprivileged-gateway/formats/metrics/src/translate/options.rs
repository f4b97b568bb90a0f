//! The settings of a [`super::Translator`].

/// In [`TranslateOptions::promoted`], this name stands for every attribute.
pub const ALL_ATTRIBUTES: &str = "*";

/// Selects the counters, histograms and summaries that get a sample of 0 at their start time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum StartZeros {
    Off,
    // Running sums of deltas get one, and so do known cumulative series whose start time reveals a restart.
    #[default]
    Restarts,
    // Cumulative series that are seen for the first time get one too.
    All,
}

/// The translation settings of one WAL reader. An attribute may be given by its original name or its label name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TranslateOptions {
    /// These resource attributes become labels of every series.
    pub promoted: Vec<String>,
    /// These are the exceptions to [`ALL_ATTRIBUTES`].
    pub ignored: Vec<String>,
    /// These resource attributes are always part of `instance`.
    pub identifying: Vec<String>,
    pub start_zeros: StartZeros,
    /// Whether other gateways translate requests of the same senders, and may see them in another order.
    pub has_replicas: bool,
    /// In a cluster, this ID distinguishes the gateway's sums of deltas from those of the other members.
    pub member: Option<String>,
}

impl TranslateOptions {
    /// Returns the same options with each attribute named as its label.
    pub(super) fn with_label_names(mut self) -> TranslateOptions {
        let names = self.promoted.iter_mut().chain(&mut self.ignored).chain(&mut self.identifying);
        for name in names.filter(|name| *name != ALL_ATTRIBUTES) {
            *name = model::metric_names::label(name);
        }
        self
    }

    pub(super) fn promotes(&self, label: &[u8]) -> bool {
        let has = |names: &[String], label: &[u8]| names.iter().any(|name| name.as_bytes() == label);
        has(&self.promoted, label) || has(&self.promoted, ALL_ATTRIBUTES.as_bytes()) && !has(&self.ignored, label)
    }
}
