//! Starts a real backend that an environment variable names. Tests that need no probe are in `tests/real` (`make
//! real`).

use e2e::{Process, skip};
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

pub(crate) const UP: Duration = Duration::from_secs(90);

pub(crate) fn start(variable: &str, scenario: &str, dir: &Path, yaml: &str) -> Option<Process> {
    let Some(binary) = std::env::var_os(variable) else {
        skip(scenario, &format!("{variable} is not set"));
        return None;
    };
    fs::create_dir_all(dir).expect("create the directory");
    let file = dir.join("config.yaml");
    fs::write(&file, yaml).expect("write the file");
    let mut command = Command::new(&binary);
    command.arg(format!("-config.file={}", file.display())).current_dir(dir);
    Some(Process::spawn_logged(&mut command, &dir.join("log")))
}
