//! Finds the running gateway when a command does not specify one.
//!
//! Besides the user's own storage directory, only locations that root controls are tried. Searching the process list
//! could send the command to another user's port.

use crate::commands::client::Client;
use api::ProcessLogResponse;
use config::{Layer, Loaded, Override, OverrideValue, Request, SystemEnvironment};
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
    if !request.files.is_empty() || !request.overrides.is_empty() {
        return None;
    }
    let storage = Override {
        layer: Layer::Flag,
        name: "--storage".into(),
        value: OverrideValue::At("storage.path", STORAGE.into()),
    };
    let files: Vec<PathBuf> = CONFIGURATIONS.iter().map(PathBuf::from).filter(|path| path.exists()).take(1).collect();
    let storage_flags: Vec<Override> = Path::new(STORAGE).exists().then_some(storage).into_iter().collect();
    [(files.clone(), Vec::new()), (files, storage_flags.clone()), (Vec::new(), storage_flags)]
        .into_iter()
        .filter(|(files, overrides)| files.len() + overrides.len() > 0)
        .map(|(files, overrides)| Request { files, overrides, ..Request::default() })
        .filter_map(|request| config::load(&request, &SystemEnvironment).ok())
        .find(is_running)
}
