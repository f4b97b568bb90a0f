//! Finds the running gateway when a command does not specify one.
//!
//! Only places that root controls are tried besides the user's own folder: a process list could point the command at another user's port.

use crate::commands::client::Client;
use config::{Layer, Loaded, Override, OverrideValue, Request, SystemEnvironment};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Of the package and the NixOS module, and of the chart.
const CONFIGURATIONS: [&str; 2] = ["/etc/bulkhead/gateway.yaml", "/etc/bulkhead/config"];
/// Of these, and of `sudo make run`.
const STORAGE: &str = "/var/lib/bulkhead";
const TIMEOUT: Duration = Duration::from_secs(3);

/// Whether a gateway answers at the address of a configuration, and accepts its credentials.
pub fn is_running(loaded: &Loaded) -> bool {
    Client::new(&loaded.config).and_then(|client| client.api("log", TIMEOUT)).is_ok()
}

/// The configuration of the system's gateway, if that runs and `request` names no other.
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
    let folder: Vec<Override> = Path::new(STORAGE).exists().then_some(storage).into_iter().collect();
    [(files.clone(), Vec::new()), (files, folder.clone()), (Vec::new(), folder)]
        .into_iter()
        .filter(|(files, overrides)| files.len() + overrides.len() > 0)
        .map(|(files, overrides)| Request { files, overrides, ..Request::default() })
        .filter_map(|request| config::load(&request, &SystemEnvironment).ok())
        .find(is_running)
}
