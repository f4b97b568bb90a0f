//! Finds the installed gateway, or its storage directory, when a command does not specify another one.
//!
//! Besides the user's own storage directory, only locations that root controls are tried. Searching the process list
//! could send the command to another user's port.

use crate::commands::client::Client;
use api::ProcessLogResponse;
use config::{Environment, Findings, Loaded, Request, SystemEnvironment};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The configuration paths of the package and the NixOS module, and of the chart.
pub(super) const CONFIGURATIONS: [&str; 2] = ["/etc/bulkhead/gateway.yaml", "/etc/bulkhead/config"];
/// The storage directory of those installations and of `sudo make run`.
const STORAGE: &str = "/var/lib/bulkhead";
const CREDENTIALS: &str = "/run/credentials/bulkhead-gateway.service";
const TIMEOUT: Duration = Duration::from_secs(3);

/// Returns whether a gateway responds at the configuration's address and accepts its credentials.
pub fn is_running(loaded: &Loaded) -> bool {
    Client::new(&loaded.config).and_then(|client| client.get::<ProcessLogResponse>("log", TIMEOUT)).is_ok()
}

/// Returns the configuration of the system-wide gateway, if it is running and `request` specifies no other.
pub fn system_gateway(request: &Request) -> Option<Loaded> {
    let mut loaded: Vec<Loaded> = candidates(request).into_iter().flatten().collect();
    // Without a token in the storage directory, the gateway accepts a configuration that names another directory too.
    loaded.sort_by_key(|candidate| !has_storage(candidate));
    loaded.into_iter().find(is_running)
}

/// Returns the configuration of the system-wide gateway if its storage directory exists. If that gateway is stopped and
/// `request` names no file, a storage directory of the user takes precedence.
pub fn system_storage(request: &Request, warnings: &mut dyn Write) -> Option<Loaded> {
    let candidates = candidates(request);
    let mut with_storage = candidates.iter().flatten().filter(|candidate| has_storage(candidate));
    if let Some(running) = with_storage.clone().find(|candidate| is_running(candidate)) {
        return Some(running.clone());
    }

    if request.files.is_empty() {
        if config::load(request, &SystemEnvironment).is_ok_and(|own| has_storage(&own)) {
            return None;
        }
        if let Some(Err(findings)) = candidates.first() {
            let advice = "set the variables of the service, or pass --storage DIR";
            let _ = write!(warnings, "warning: ignoring the installed configuration; {advice}\n{}", findings.render());
        }
    }
    with_storage.next().cloned()
}

/// Returns the configuration of the system-wide gateway, even if that has never run, unless `request` specifies
/// another.
pub fn installed(request: &Request) -> Option<Result<Loaded, Findings>> {
    // The defaults, which come after the two readings of a file, must not hide an error in it.
    let rank = |candidate: &Result<Loaded, Findings>| candidate.as_ref().map_or(2, |it| u8::from(!has_storage(it)));
    candidates(request).into_iter().take(2).min_by_key(rank)
}

/// Returns the errors of a configuration that cannot be loaded, with those of its settings that lead to the gateway.
/// Returns `None` if the configuration is valid.
pub fn despite_errors(request: &Request) -> Option<(Loaded, Findings)> {
    match installed(request) {
        Some(Ok(_)) => return None,
        Some(Err(findings)) => {
            let with_file =
                Request { files: Vec::from_iter(installed_file().map(Path::to_owned)), ..Request::default() };
            // Without -c, the user may mean a gateway of their own.
            let service = load_access(&with_file, &ServiceEnvironment);
            if let Some(service) = service.filter(|service| is_running(service) || has_storage(service)) {
                return Some((service, findings));
            }
        }
        None => {}
    }
    let findings = config::load(request, &SystemEnvironment).err()?;
    Some((load_access(request, &SystemEnvironment)?, findings))
}

/// Loads the sections `http` and `storage`. If the files have an error in one, only flags and variables set it.
fn load_access(request: &Request, environment: &dyn Environment) -> Option<Loaded> {
    let load = |request: &Request, sections: &[&str]| config::load_sections(request, sections, environment).ok();
    if let Some(loaded) = load(request, &["http", "storage"]) {
        return Some(loaded);
    }

    let without_files = Request { overrides: request.overrides.clone(), ..Request::default() };
    let flags = load(&without_files, &["http", "storage"]).or_else(|| load(&without_files, &[]))?;
    if let Some(mut loaded) = load(request, &["http"]) {
        loaded.config.storage = flags.config.storage;
        return Some(loaded);
    }
    if let Some(mut loaded) = load(request, &["storage"]) {
        loaded.config.http = flags.config.http;
        return Some(loaded);
    }
    let mut loaded = load(request, &[])?;
    (loaded.config.http, loaded.config.storage) = (flags.config.http, flags.config.storage);
    Some(loaded)
}

fn installed_file() -> Option<&'static Path> {
    CONFIGURATIONS.iter().map(Path::new).find(|path| path.exists())
}

/// A directory that this user cannot enter counts too, so that the command reports the missing permission.
fn has_storage(loaded: &Loaded) -> bool {
    loaded.config.storage.path.join("identity").try_exists().unwrap_or(true)
}

/// Loads the configurations that the system-wide gateway may have, or none if `request` is about another gateway.
fn candidates(request: &Request) -> Vec<Result<Loaded, Findings>> {
    let installed = installed_file();
    let is_installed = |file: &PathBuf| installed.is_some_and(|it| it.canonicalize().ok() == file.canonicalize().ok());
    if !request.overrides.is_empty() || !request.files.iter().all(is_installed) {
        return Vec::new();
    }

    let mut candidates = Vec::new();
    if let Some(file) = installed {
        let with_file = Request { files: vec![file.to_owned()], ..Request::default() };
        candidates.push(config::load(&with_file, &ServiceEnvironment));
        candidates.push(config::load(&with_file, &SystemEnvironment));
    }
    if request.files.is_empty() && Path::new(STORAGE).exists() {
        candidates.push(config::load(&Request::default(), &ServiceEnvironment));
    }
    candidates
}

/// The environment of this process, with the variables by which systemd tells the service its directories.
struct ServiceEnvironment;

impl Environment for ServiceEnvironment {
    fn variable(&self, name: &str) -> Option<String> {
        match name {
            "STATE_DIRECTORY" => Some(STORAGE.to_owned()),
            "CREDENTIALS_DIRECTORY" => Some(CREDENTIALS.to_owned()),
            _ => SystemEnvironment.variable(name),
        }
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
