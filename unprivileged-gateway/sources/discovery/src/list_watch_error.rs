//! Classifies the failures of lists and watches of the Kubernetes API, by what the gateway and the user must do next.

use kube::runtime::watcher;
use std::fmt;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListWatchError {
    /// The server responded with 404, because it does not know the kind (yet).
    Absent,
    /// The server responded with 401 or 403 and this message.
    Forbidden(String),
    /// The server responded with 400 and this message, because it does not support a field selector.
    Invalid(String),
    /// `kubernetes.namespaces` does not list the namespace, so no request is sent.
    Excluded,
    /// The server responded with 410, because the resource version is too old. A new list follows; it is not a failure.
    Outdated,
    /// The server did not respond.
    Unreachable(String),
    /// The server sent any other error.
    Failed(String),
}

impl ListWatchError {
    pub fn of(error: &watcher::Error) -> ListWatchError {
        match error {
            watcher::Error::InitialListFailed(e)
            | watcher::Error::WatchStartFailed(e)
            | watcher::Error::WatchFailed(e) => ListWatchError::of_call(e),
            watcher::Error::WatchError(status) => ListWatchError::of_code(status.code, &status.message),
            watcher::Error::NoResourceVersion => {
                ListWatchError::Failed("the response has no resource version".to_owned())
            }
        }
    }

    pub fn of_call(error: &kube::Error) -> ListWatchError {
        match error {
            kube::Error::Api(status) => ListWatchError::of_code(status.code, &status.message),
            kube::Error::SerdeError(e) => ListWatchError::Failed(format!("cannot parse the response: {e}")),
            other => ListWatchError::Unreachable(root_cause(other)),
        }
    }

    pub(crate) fn of_code(code: u16, message: &str) -> ListWatchError {
        match code {
            400 => ListWatchError::Invalid(message.to_owned()),
            404 => ListWatchError::Absent,
            401 | 403 => ListWatchError::Forbidden(message.to_owned()),
            410 => ListWatchError::Outdated,
            _ => ListWatchError::Failed(format!("status {code}: {message}")),
        }
    }

    /// Whether the watcher must be restarted, because `kube` would retry the same watch forever.
    pub(crate) fn needs_new_list(&self) -> bool {
        self.is_refusal() || *self == ListWatchError::Outdated
    }

    /// Whether the error lasts until someone changes the cluster or the configuration.
    pub(crate) fn is_refusal(&self) -> bool {
        matches!(self, ListWatchError::Absent | ListWatchError::Forbidden(_) | ListWatchError::Invalid(_))
    }
}

impl fmt::Display for ListWatchError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ListWatchError::Absent => f.write_str("not installed in this cluster"),
            ListWatchError::Outdated => f.write_str("the resource version is too old; listing again"),
            ListWatchError::Excluded => f.write_str("a selected namespace is not in `kubernetes.namespaces`"),
            ListWatchError::Forbidden(why)
            | ListWatchError::Invalid(why)
            | ListWatchError::Unreachable(why)
            | ListWatchError::Failed(why) => f.write_str(why),
        }
    }
}

/// Returns the innermost cause, since "connection refused" explains more than "service error".
fn root_cause(error: &dyn std::error::Error) -> String {
    let mut error = error;
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}
