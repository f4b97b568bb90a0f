//! Finds the installed gateway, or its storage directory, when a command does not specify another one.
//!
//! Besides the user's own storage directory, only locations that root controls are tried. Searching the process list
//! could send the command to another user's port.

use crate::commands::client::Client;
use api::ProcessLogResponse;
use config::{Environment, Loaded, Request, SystemEnvironment};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The configuration paths of the package and the NixOS module, and of the chart.
const CONFIGURATIONS: [&str; 2] = ["/etc/bulkhead/gateway.yaml", "/etc/bulkhead/config"];
/// The storage directory of those installations and of `sudo make run`.
const STORAGE: &str = "/var/lib/bulkhead";
const TIMEOUT: Duration = Duration::from_secs(3);

/// Returns whether a gateway responds at the configuration's address and accepts its credentials.
pub fn is_running(loaded: &Loaded) -> bool {
    Client::new(&loaded.config).and_then(|client| client.get::<ProcessLogResponse>("log", TIMEOUT)).is_ok()
}

/// Returns the configuration of the system-wide gateway, if it is running and `request` specifies no other.
pub fn system_gateway(request: &Request) -> Option<Loaded> {
    candidates(request).find(is_running)
}

/// Returns the configuration of the system-wide gateway even if it is stopped, unless the user has a storage directory.
pub fn system_storage(request: &Request) -> Option<Loaded> {
    let has_storage = |loaded: &Loaded| loaded.config.storage.path.exists();
    if config::load(request, &SystemEnvironment).is_ok_and(|own| has_storage(&own)) {
        return None;
    }
    candidates(request).find(has_storage)
}

/// Returns the configurations that the system-wide gateway may have, or none if `request` is about another gateway.
fn candidates(request: &Request) -> impl Iterator<Item = Loaded> {
    let installed: Vec<PathBuf> =
        CONFIGURATIONS.iter().map(PathBuf::from).filter(|path| path.exists()).take(1).collect();
    let is_other = !request.overrides.is_empty() || !request.files.is_empty() && request.files != installed;

    let mut attempts: Vec<(Vec<PathBuf>, &dyn Environment)> = Vec::new();
    if !is_other && !installed.is_empty() {
        attempts.push((installed.clone(), &SystemEnvironment));
        attempts.push((installed, &ServiceEnvironment));
    }
    if !is_other && request.files.is_empty() && Path::new(STORAGE).exists() {
        attempts.push((Vec::new(), &ServiceEnvironment));
    }

    attempts
        .into_iter()
        .filter_map(|(files, environment)| config::load(&Request { files, ..Request::default() }, environment).ok())
}

/// The environment of this process, with the variable by which systemd tells the service its storage directory.
struct ServiceEnvironment;

impl Environment for ServiceEnvironment {
    fn variable(&self, name: &str) -> Option<String> {
        if name == "STATE_DIRECTORY" { Some(STORAGE.to_owned()) } else { SystemEnvironment.variable(name) }
    }

    fn host_name(&self) -> Option<String> {
        SystemEnvironment.host_name()
    }

    fn memory_limit(&self) -> Option<u64> {
        SystemEnvironment.memory_limit()
    }

    fn exists(&self, path: &Path) -> bool {
        SystemEnvironment.exists(path)
    }
}
