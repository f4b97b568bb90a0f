//! Pairs the label name of Kubernetes metadata with its attribute name in OpenTelemetry.

/// The label name and the attribute name of each field that has both.
pub const ALIASES: [(&str, &str); 5] = [
    ("namespace", "k8s.namespace.name"),
    ("pod", "k8s.pod.name"),
    ("container", "k8s.container.name"),
    ("node", "k8s.node.name"),
    ("hostname", "host.name"),
];

/// Returns OpenTelemetry's attribute name for a label. Most names are unchanged.
pub fn as_attribute(label: &str) -> &str {
    ALIASES.iter().find(|(name, _)| *name == label).map_or(label, |(_, attribute)| attribute)
}

/// Whether a label and an attribute are the same field.
pub fn is_same(label: &str, attribute: &str) -> bool {
    label == attribute || as_attribute(label) == attribute
}
