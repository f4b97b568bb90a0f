//! Names the roots below which the probe reads log files. Stored frames hold these names, so they never change.

use std::borrow::Cow;

/// The name of the root that holds the container runtime's log files.
pub const PODS: &str = "pods";

/// The name of the root that holds the log files of Docker and Podman. The slash keeps it apart from a set of files.
pub const DOCKER: &str = "docker/";

/// Returns the value of the field `source` for the files below a root.
pub fn source_name(root: &str) -> Cow<'static, str> {
    match root {
        PODS => PODS.into(),
        DOCKER => "docker".into(),
        _ => format!("files/{root}").into(),
    }
}
