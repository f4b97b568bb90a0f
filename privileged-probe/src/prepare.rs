//! `probe prepare` sets the owners of directories and lowers kernel settings. It runs as root before the probe starts.
//!
//! It exists because the images have no shell, and it runs in an init container with only CAP_CHOWN. A setting that
//! cannot be written is reported and skipped, because log files can be read without it.

use std::fmt::Write;
use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, lchown};
use std::path::{Path, PathBuf};

/// The flags of `probe prepare`.
#[derive(clap::Args, Clone, Debug, Default, PartialEq, Eq)]
pub struct Prepare {
    /// Make user UID the owner of directory DIR, and create DIR if it is missing. Can be repeated.
    #[arg(long = "folder", value_name = "DIR=UID", value_parser = pair::<u32>)]
    pub folders: Vec<(PathBuf, u32)>,
    /// Lower the kernel setting in FILE to N if it is higher, for example /proc/sys/kernel/perf_event_paranoid=2. Can
    /// be repeated.
    #[arg(long = "at-most", value_name = "FILE=N", value_parser = pair::<i32>)]
    pub settings: Vec<(PathBuf, i32)>,
}

fn pair<N: std::str::FromStr>(text: &str) -> Result<(PathBuf, N), String> {
    let parts = text.rsplit_once('=').and_then(|(path, number)| Some((PathBuf::from(path), number.parse().ok()?)));
    parts.filter(|(path, _)| path.is_absolute()).ok_or_else(|| "expected PATH=NUMBER with an absolute path".into())
}

/// Prepares the directories and settings, and returns a report. Fails at the first directory whose owner cannot be
/// changed.
pub fn run(flags: &Prepare) -> Result<String, String> {
    let mut report = String::new();
    for (dir, owner) in &flags.folders {
        chown_dir(dir, *owner).map_err(|e| {
            let dir = dir.display();
            format!(
                "cannot change the owner of {dir} to user {owner}: {e}; run this command as root with CAP_CHOWN \
                on a writable file system"
            )
        })?;
        let _ = writeln!(report, "{} is owned by user {owner}", dir.display());
    }
    for (file, max) in &flags.settings {
        let file_name = file.display();
        let _ = match lower_sysctl(file, *max) {
            Ok(Some(old)) => writeln!(report, "lowered {file_name} from {old} to {max}"),
            Ok(None) => writeln!(report, "{file_name} is already {max} or lower"),
            Err(e) => writeln!(report, "cannot lower {file_name}: {e}; features that require it will be disabled"),
        };
    }
    Ok(report)
}

fn chown_dir(dir: &Path, owner: u32) -> io::Result<()> {
    match DirBuilder::new().mode(0o700).create(dir) {
        Err(e) if e.kind() != ErrorKind::AlreadyExists => return Err(e),
        _ => {}
    }
    // Do not follow symlinks: the user who created one could choose which file changes its owner.
    let found = fs::symlink_metadata(dir)?;
    match found.is_dir() {
        false => Err(io::Error::new(ErrorKind::NotADirectory, "not a directory")),
        true if found.uid() == owner => Ok(()),
        true => lchown(dir, Some(owner), None),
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

    #[test]
    fn a_directory_is_created_private_and_a_second_run_changes_nothing() {
        let root = tempfile::tempdir().expect("create a temporary directory");
        let me = nix::unistd::geteuid().as_raw();
        let flags = Prepare { folders: vec![(root.path().join("probe"), me)], settings: vec![] };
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
            let flags = Prepare { folders: vec![(root.path().join(name), 1)], settings: vec![] };
            assert!(run(&flags).expect_err("the input should be rejected").contains("not a directory"), "{name}");
        }
    }

    #[test]
    fn a_setting_is_lowered_but_never_raised_and_a_missing_one_is_skipped() {
        let root = tempfile::tempdir().expect("create a temporary directory");
        let file = root.path().join("paranoid");
        for (old, is) in [("4\n", "2"), ("1\n", "1\n"), ("-1\n", "-1\n")] {
            fs::write(&file, old).expect("write the file");
            run(&Prepare { folders: vec![], settings: vec![(file.clone(), 2)] }).expect("run `prepare`");
            assert_eq!(fs::read_to_string(&file).expect("read the file"), is);
        }
        let missing = Prepare { folders: vec![], settings: vec![(root.path().join("none"), 2)] };
        assert!(run(&missing).expect("a missing setting should not be an error").contains("cannot lower"));
    }

    #[test]
    fn an_argument_that_is_not_a_pair_is_rejected() {
        assert_eq!(pair::<u32>("/a=b=7"), Ok(("/a=b".into(), 7)));
        assert!(["/a", "/a=", "a=1", "/a=-1"].iter().all(|text| pair::<u32>(text).is_err()));
    }
}
