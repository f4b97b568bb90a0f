//! Finds the Kubernetes namespace in which the gateway runs.

const NAMESPACE_FILE: &str = "/var/run/secrets/kubernetes.io/serviceaccount/namespace";

pub(crate) fn read() -> Option<String> {
    let text = std::env::var("POD_NAMESPACE").or_else(|_| std::fs::read_to_string(NAMESPACE_FILE)).ok()?;
    Some(text.trim().to_owned()).filter(|name| !name.is_empty())
}
