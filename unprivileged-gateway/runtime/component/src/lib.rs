//! The parts of a gateway that are started, replaced and restarted one by one (ADR 37).
//!
//! A [`Component`] is a struct with exactly the settings that its part needs. It gets nothing else of the
//! configuration, so it cannot depend on a setting that a reload does not compare. It starts in two steps:
//! [`Component::prepare`] does everything that can fail and has no effect, and the [`Task`]s that it returns do the
//! work. The [`Supervisor`] can therefore apply a reload completely or not at all.

mod list;
mod supervisor;
mod task;
mod worker;

pub use list::{Components, MakeTasks};
pub use supervisor::{CHECK_EVERY, Plan, STOP_TIMEOUT, StartError, Supervisor};
pub use task::{Executor, Reserved, Running, Task, Threads, watched};

use std::net::SocketAddr;
use std::path::PathBuf;
use telemetry::source::Source;
use tokio_util::sync::CancellationToken;

/// Why a component cannot start. The message names the setting or the file at fault.
pub type PrepareError = Box<dyn std::error::Error + Send + Sync>;

/// The settings of one part of the gateway. A reload restarts the part if they have changed.
pub trait Component: PartialEq + Send + Sync + 'static {
    /// The handles that the part shares with others. They last as long as the process.
    type Services: Clone + Send + Sync + 'static;

    const ROLE: Role;

    /// The name by which users know the part. It is unique, and is usually the path of its section.
    fn name(&self) -> String;

    /// The sources under which its records are counted.
    fn sources(&self) -> Vec<Source> {
        Vec::new()
    }

    /// The certificates and keys that it reads when it starts. It is restarted when one of them changes.
    fn secrets(&self) -> Vec<PathBuf> {
        Vec::new()
    }

    /// Checks the settings and opens the sockets, while an earlier instance may still be running. The tasks must run
    /// until `stop` is cancelled.
    fn prepare(&self, services: &Self::Services, stop: &CancellationToken) -> Result<Prepared, PrepareError>;

    /// Removes what the part has published. It is called when the configuration no longer has the part.
    fn remove(&self, _services: &Self::Services) {}
}

/// Decides when a component is stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// It accepts connections until its replacement is ready, and then finishes its requests in the background.
    Listener,
    /// It has stopped before its replacement starts.
    Source,
    /// It is a source that keeps running through all reloads once it has started.
    Permanent,
    /// It keeps running through all reloads. At shutdown it finishes in the background, like a listener.
    Background,
    /// It has stopped before its replacement starts, and is stopped after the sources when the gateway shuts down.
    Destination,
}

/// Returns what is wrong with a component that runs without making progress. It is called once per second.
pub type StallCheck = Box<dyn FnMut() -> Option<String> + Send>;

/// A component that is ready to start.
#[derive(Default)]
pub struct Prepared {
    pub tasks: Vec<Task>,
    pub listeners: Vec<Endpoint>,
    pub stall_check: Option<StallCheck>,
}

impl From<Vec<Task>> for Prepared {
    fn from(tasks: Vec<Task>) -> Prepared {
        Prepared { tasks, ..Prepared::default() }
    }
}

impl From<Task> for Prepared {
    fn from(task: Task) -> Prepared {
        Prepared::from(vec![task])
    }
}

/// An address on which a component listens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    pub source: Source,
    /// It differs from the configured address if that has port 0.
    pub address: SocketAddr,
    /// What a sender must be given.
    pub url: String,
    /// The words before and after the URL in the summary that the gateway prints when it starts.
    pub label: &'static str,
    pub remark: &'static str,
}
