//! Checks that the files of a journal can be read. The reader and `gateway check` both use it.
//!
//! journalctl follows the files that it can open and omits the others without an error. So a user who may read only
//! their own journal, or a directory without any, would look like a quiet machine.

use config::Journal;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// The directories of the machine's own journal. Each has a subdirectory for each machine.
const SYSTEM_DIRECTORIES: [&str; 2] = ["/var/log/journal", "/run/log/journal"];
const MACHINE_ID_FILE: &str = "/etc/machine-id";
/// The maximum number of entries of one directory that are examined. journalctl opens at most 7,168 files.
const ENTRIES_MAX: usize = 10_000;

#[derive(Debug, thiserror::Error)]
pub enum AccessError {
    #[error("cannot read {}: {source}", path.display())]
    Unreadable { path: PathBuf, source: io::Error },
    #[error("there are no journal files in {0}")]
    Empty(String),
}

impl AccessError {
    pub fn remedy(&self) -> &'static str {
        match self {
            AccessError::Unreadable { source, .. } if source.kind() == ErrorKind::PermissionDenied => {
                "Add the gateway's user to the group of the files, usually systemd-journal, and restart the gateway."
            }
            _ => "Check the journal's `directory`, and that it is mounted and journald writes to it.",
        }
    }
}

pub fn check(journal: &Journal) -> Result<(), AccessError> {
    let files = files(journal)?;
    for path in files.iter().filter(|path| is_active_file(path)) {
        open(path)?;
    }
    if !files.is_empty() {
        return Ok(());
    }
    let named = journal.directory.as_ref().map(|directory| directory.display().to_string());
    Err(AccessError::Empty(named.unwrap_or_else(|| SYSTEM_DIRECTORIES.join(" or "))))
}

fn directories(journal: &Journal) -> Vec<&Path> {
    match &journal.directory {
        Some(directory) => vec![directory.as_path()],
        None => SYSTEM_DIRECTORIES.iter().map(Path::new).filter(|directory| directory.exists()).collect(),
    }
}

/// Returns the directories of the journal's namespaces. Without a `directory`, they are those of this machine.
pub(super) fn namespaces(journal: &Journal) -> Result<Vec<PathBuf>, AccessError> {
    let mut machine = String::new();
    if journal.directory.is_none() {
        let unreadable = |source| AccessError::Unreadable { path: MACHINE_ID_FILE.into(), source };
        machine = std::fs::read_to_string(MACHINE_ID_FILE).map_err(unreadable)?;
    }
    let is_namespace = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        name.contains('.') && name.starts_with(machine.trim()) && is_machine_directory(path)
    };

    let mut found = Vec::new();
    for directory in directories(journal) {
        found.extend(entries(directory)?.into_iter().filter(is_namespace));
    }
    Ok(found)
}

/// Returns the files of a journal and its namespaces. Those that end with `~` were not closed properly.
pub(super) fn files(journal: &Journal) -> Result<Vec<PathBuf>, AccessError> {
    let mut files = Vec::new();
    for directory in directories(journal) {
        for path in entries(directory)? {
            if is_machine_directory(&path) {
                files.append(&mut entries(&path)?);
            } else {
                files.push(path);
            }
        }
    }
    files.retain(|path| path.extension().is_some_and(|it| it == "journal" || it == "journal~"));
    Ok(files)
}

fn entries(directory: &Path) -> Result<Vec<PathBuf>, AccessError> {
    let unreadable = |source| AccessError::Unreadable { path: directory.to_owned(), source };
    let mut paths = Vec::new();
    for entry in std::fs::read_dir(directory).map_err(unreadable)?.take(ENTRIES_MAX) {
        paths.push(entry.map_err(unreadable)?.path());
    }
    Ok(paths)
}

/// Only the subdirectories of a journal belong to it that are named `MACHINE_ID` or `MACHINE_ID.NAMESPACE`.
fn is_machine_directory(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let id = name.split('.').next().unwrap_or_default();
    id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit()) && path.is_dir()
}

/// An archived file has an `@` in its name.
fn is_active_file(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    name.ends_with(".journal") && !name.contains('@')
}

fn open(path: &Path) -> Result<(), AccessError> {
    match File::open(path) {
        // journald may have archived the file since it was listed.
        Err(source) if source.kind() != ErrorKind::NotFound => {
            Err(AccessError::Unreadable { path: path.into(), source })
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_files_that_journalctl_reads_count() {
        let directory = tempfile::tempdir().expect("the directory is created");
        let journal = Journal { directory: Some(directory.path().to_owned()), ..Journal::default() };
        let add_file_in = |name: &str| {
            std::fs::create_dir(directory.path().join(name)).expect("the directory is created");
            File::create(directory.path().join(name).join("system.journal")).expect("the file is created");
        };

        add_file_in("lost+found");
        assert!(matches!(check(&journal), Err(AccessError::Empty(_))));
        add_file_in(&format!("{}.audit", "5e".repeat(16)));
        assert!(check(&journal).is_ok());
    }
}
