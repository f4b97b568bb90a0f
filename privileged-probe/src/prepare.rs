//! `probe prepare` sets the owners of directories, lowers kernel settings and mounts the directories of containers. It
//! runs as root before the probe starts.
//!
//! The images have no shell, so it runs in an init container, where it has only CAP_CHOWN and mounts nothing. A setting
//! that cannot be written is reported and skipped, because log files can be read without it.

use crate::cli::{Flags, Prepare};
use crate::config::{self, ConfigError};
use crate::container_mounts::{self, MountError, RETRY_INTERVAL_MS};
use crate::systemd::Notifier;
use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, lchown};
use std::path::{Path, PathBuf};
use std::time::Duration;
use thiserror::Error;

/// The reason why `probe prepare` stopped.
#[derive(Debug, Error)]
pub enum PrepareError {
    #[error(
        "cannot change the owner of {dir} to user {owner}: {why}; run this command as root with CAP_CHOWN on a \
         writable file system"
    )]
    Owner { dir: PathBuf, owner: u32, why: io::Error },
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Mount(#[from] MountError),
}

/// Prepares the directories and settings, and reports each step as a line. Fails at the first directory whose owner
/// cannot be changed.
pub fn run(flags: &Prepare, report: &mut dyn FnMut(String)) -> Result<(), PrepareError> {
    for (dir, owner) in &flags.folders {
        chown_dir(dir, *owner).map_err(|why| PrepareError::Owner { dir: dir.clone(), owner: *owner, why })?;
        report(format!("{} is owned by user {owner}", dir.display()));
    }

    for (file, max) in &flags.settings {
        let file_name = file.display();
        report(match lower_sysctl(file, *max) {
            Ok(Some(old)) => format!("lowered {file_name} from {old} to {max}"),
            Ok(None) => format!("{file_name} is already {max} or lower"),
            Err(e) => format!("cannot lower {file_name}: {e}; features that require it will be disabled"),
        });
    }

    match flags.user {
        Some((uid, gid)) => mount_containers(flags, uid, gid, report),
        None => Ok(()),
    }
}

fn mount_containers(flags: &Prepare, uid: u32, gid: u32, report: &mut dyn FnMut(String)) -> Result<(), PrepareError> {
    let wanted = Flags { config: flags.config.clone(), containers: flags.containers.clone(), ..Flags::default() };
    let options = config::load(&wanted)?;

    container_mounts::detach_all()?;
    let mut mounts = Mounts { uid, gid, missing: options.containers().to_vec(), failure: None };
    mounts.attach_existing(report);
    for dir in &mounts.missing {
        let next = if flags.wait { "waiting for it" } else { "run this command again when it does, or add --wait" };
        report(format!("{} does not exist; {next}", dir.display()));
    }

    if flags.wait {
        Notifier::connect().ready();
        while !mounts.missing.is_empty() {
            // Polling also notices a file system that is mounted later, which inotify would miss.
            std::thread::sleep(Duration::from_millis(RETRY_INTERVAL_MS.into()));
            mounts.attach_existing(report);
        }
    }
    mounts.failure.map_or(Ok(()), |error| Err(error.into()))
}

/// The progress of mounting the directories of containers. One that fails does not stop the others.
struct Mounts {
    uid: u32,
    gid: u32,
    missing: Vec<PathBuf>,
    failure: Option<MountError>,
}

impl Mounts {
    fn attach_existing(&mut self, report: &mut dyn FnMut(String)) {
        let uid = self.uid;
        for dir in std::mem::take(&mut self.missing) {
            match container_mounts::attach(&dir, uid, self.gid) {
                Ok(Some(point)) => {
                    report(format!("{} is readable for user {uid} at {}", dir.display(), point.display()))
                }
                Ok(None) => self.missing.push(dir),
                Err(error) => {
                    report(error.to_string());
                    self.failure = Some(error);
                }
            }
        }
    }
}

fn chown_dir(dir: &Path, owner: u32) -> io::Result<()> {
    match DirBuilder::new().mode(0o700).create(dir) {
        Err(e) if e.kind() != ErrorKind::AlreadyExists => return Err(e),
        _ => {}
    }
    // Do not follow symlinks: the user who created one could choose which file changes its owner.
    let found = fs::symlink_metadata(dir)?;
    if !found.is_dir() {
        Err(io::Error::new(ErrorKind::NotADirectory, "not a directory"))
    } else if found.uid() == owner {
        Ok(())
    } else {
        lchown(dir, Some(owner), None)
    }
}

/// Lowers the setting to `max` if it is higher, and returns the old value in that case.
fn lower_sysctl(file: &Path, max: i32) -> io::Result<Option<i32>> {
    let old = fs::read_to_string(file)?.trim().parse().map_err(io::Error::other)?;
    if old <= max {
        return Ok(None);
    }
    fs::write(file, max.to_string())?;
    Ok(Some(old))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    fn run(flags: &Prepare) -> Result<String, PrepareError> {
        let mut report = String::new();
        super::run(flags, &mut |line| report += &line)?;
        Ok(report)
    }

    #[test]
    fn a_directory_is_created_private_and_a_second_run_changes_nothing() {
        let root = tempfile::tempdir().expect("create a temporary directory");
        let me = nix::unistd::geteuid().as_raw();
        let flags = Prepare { folders: vec![(root.path().join("probe"), me)], ..Prepare::default() };
        for _ in 0..2 {
            assert!(run(&flags).expect("run `prepare`").contains("is owned by user"));
            let found = fs::metadata(root.path().join("probe")).expect("read the file's metadata");
            assert_eq!((found.uid(), found.permissions().mode() & 0o777), (me, 0o700));
        }
    }

    #[test]
    fn a_symlink_or_file_in_place_of_a_directory_is_rejected() {
        let root = tempfile::tempdir().expect("create a temporary directory");
        std::os::unix::fs::symlink("/etc", root.path().join("link")).expect("create the symlink");
        fs::write(root.path().join("file"), "").expect("write the file");
        for name in ["link", "file"] {
            let flags = Prepare { folders: vec![(root.path().join(name), 1)], ..Prepare::default() };
            assert!(
                run(&flags).expect_err("the input should be rejected").to_string().contains("not a directory"),
                "{name}"
            );
        }
    }

    #[test]
    fn a_setting_is_lowered_but_never_raised_and_a_missing_one_is_skipped() {
        let root = tempfile::tempdir().expect("create a temporary directory");
        let file = root.path().join("paranoid");
        for (old, is) in [("4\n", "2"), ("1\n", "1\n"), ("-1\n", "-1\n")] {
            fs::write(&file, old).expect("write the file");
            run(&Prepare { settings: vec![(file.clone(), 2)], ..Prepare::default() }).expect("run `prepare`");
            assert_eq!(fs::read_to_string(&file).expect("read the file"), is);
        }
        let missing = Prepare { settings: vec![(root.path().join("none"), 2)], ..Prepare::default() };
        assert!(run(&missing).expect("a missing setting should not be an error").contains("cannot lower"));
    }
}
