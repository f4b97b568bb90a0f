//! Starts a real backend that an environment variable names. Tests that need no probe are in `tests/real` (`make
//! real`).

use e2e::skip;
use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

pub(crate) const UP: Duration = Duration::from_secs(90);

pub(crate) struct Backend(Child);

impl Drop for Backend {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

pub(crate) fn start(variable: &str, scenario: &str, dir: &Path, yaml: &str) -> Option<Backend> {
    let Some(binary) = std::env::var_os(variable) else {
        skip(scenario, &format!("{variable} is not set"));
        return None;
    };
    fs::create_dir_all(dir).expect("create the directory");
    let file = dir.join("config.yaml");
    fs::write(&file, yaml).expect("write the file");
    let log = fs::File::create(dir.join("log")).expect("create the file");
    let second = log.try_clone().expect("duplicate the descriptor");
    let mut command = Command::new(&binary);
    command.arg(format!("-config.file={}", file.display())).current_dir(dir);
    let child = command.stdin(Stdio::null()).stdout(second).stderr(log).spawn();
    Some(Backend(child.unwrap_or_else(|e| panic!("{variable}={}: {e}", binary.display()))))
}
