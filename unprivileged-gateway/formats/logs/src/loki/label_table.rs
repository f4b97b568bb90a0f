//! Decides which attributes of a resource become labels of its stream, for Loki and for the local view alike.
//!
//! A source that converts its records to OTLP lists its labels in the frame ([`IntakeMetadata::labels`]). Other frames
//! get the default OTLP labels.
//!
//! [`IntakeMetadata::labels`]: model::envelope::IntakeMetadata::labels

/// The attributes that identify a pod, with the corresponding labels of its log files.
pub(super) const POD_LABELS: [(&str, &str); 4] = [
    ("k8s.namespace.name", "namespace"),
    ("k8s.pod.name", "pod"),
    ("k8s.container.name", "container"),
    ("k8s.pod.label.app.kubernetes.io/name", "app"),
];

/// The Loki encoder relies on the first two positions.
const OTLP_LABELS: [(&str, &str); 6] = [
    ("service.name", "service_name"),
    ("service.namespace", "service_namespace"),
    POD_LABELS[0],
    POD_LABELS[1],
    POD_LABELS[2],
    POD_LABELS[3],
];

/// The attribute that holds the `job` of a journal entry.
pub const JOURNAL: &str = "bulkhead.journal";
/// The labels of the system journal. Its service name is neither a label nor metadata.
pub const JOURNAL_LABELS: [(&str, &str); 5] =
    [(JOURNAL, "job"), ("systemd.unit", "unit"), ("host.name", "hostname"), ("level", "level"), ("service.name", "")];

pub struct LabelTable<'a> {
    /// Pairs of an attribute and its label. An attribute with an empty label is not sent at all.
    pub rows: Vec<(&'a str, &'a str)>,
    /// Whether the stream also gets the labels `exporter` and `job` of OTLP.
    pub is_otlp: bool,
}

impl<'a> LabelTable<'a> {
    /// Returns a table with exactly these pairs of an attribute and its label.
    pub(super) fn listed(pairs: &'a [(String, String)]) -> LabelTable<'a> {
        let rows = pairs.iter().map(|(attribute, label)| (attribute.as_str(), label.as_str())).collect();
        LabelTable { rows, is_otlp: false }
    }

    /// Returns the attribute that may become a label. `named` is as for [`LabelTable::of`].
    pub fn attribute_of(named: &'a [(String, String)], label: &str) -> Option<&'a str> {
        if !named.is_empty() {
            return named.iter().find(|(_, known)| known == label).map(|(attribute, _)| attribute.as_str());
        }
        OTLP_LABELS.into_iter().chain(JOURNAL_LABELS).find(|(_, known)| *known == label).map(|(attribute, _)| attribute)
    }

    /// Returns the label that an attribute of a resource becomes, if that has another name.
    pub fn label_of(named: &'a [(String, String)], attribute: &str) -> Option<&'a str> {
        let label = if named.is_empty() {
            OTLP_LABELS.into_iter().find(|(known, _)| *known == attribute)?.1
        } else {
            &named.iter().find(|(known, _)| known == attribute)?.1
        };
        Some(label).filter(|label| !label.is_empty() && *label != attribute)
    }

    /// `named` holds the labels that the frame lists. `has_attribute` tests whether the resource has an attribute.
    pub fn of(named: &'a [(String, String)], has_attribute: impl FnOnce(&str) -> bool) -> LabelTable<'a> {
        if !named.is_empty() {
            return LabelTable::listed(named);
        }
        // Frames of earlier versions list no labels, nor do journal entries that another gateway forwards as OTLP.
        if has_attribute(JOURNAL) {
            LabelTable { rows: JOURNAL_LABELS.to_vec(), is_otlp: false }
        } else {
            LabelTable { rows: OTLP_LABELS.to_vec(), is_otlp: true }
        }
    }
}
