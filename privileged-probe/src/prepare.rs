//! `probe prepare`: gives folders to their users and lowers one kernel setting, as user 0 before the probe starts.
//!
//! It runs in an init container with CAP_CHOWN only; the images have no shell. A setting that cannot be written is logged and skipped,
//! because log files are read without it.

use std::fmt::Write;
use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, lchown};
use std::path::{Path, PathBuf};

/// What to prepare.
#[derive(clap::Args, Clone, Debug, Default, PartialEq, Eq)]
pub struct Prepare {
    /// Folder that this user id gets for itself; made if it is missing; may be repeated.
    #[arg(long = "folder", value_name = "DIR=UID", value_parser = pair::<u32>)]
    pub folders: Vec<(PathBuf, u32)>,
    /// Kernel setting that may hold this number at most, such as kernel.perf_event_paranoid; may be repeated.
    #[arg(long = "at-most", value_name = "FILE=N", value_parser = pair::<i32>)]
    pub settings: Vec<(PathBuf, i32)>,
}

fn pair<N: std::str::FromStr>(text: &str) -> Result<(PathBuf, N), String> {
    let parts = text.rsplit_once('=').and_then(|(path, number)| Some((PathBuf::from(path), number.parse().ok()?)));
    parts.filter(|(path, _)| path.is_absolute()).ok_or_else(|| "wanted an absolute path, = and a number".into())
}

/// Prepares the folders and settings, and returns what was done. Errors: the first folder whose owner could not be changed.
pub fn run(wanted: &Prepare) -> Result<String, String> {
    let mut reported = String::new();
    for (folder, owner) in &wanted.folders {
        chown_dir(folder, *owner).map_err(|e| {
            let folder = folder.display();
            format!("{folder}: cannot be given to user {owner}: {e}; run this as user 0 with CAP_CHOWN, on a disk that can be written")
        })?;
        let _ = writeln!(reported, "{} belongs to user {owner}", folder.display());
    }
    for (file, most) in &wanted.settings {
        let file_name = file.display();
        let _ = match lower_sysctl(file, *most) {
            Ok(Some(was)) => writeln!(reported, "{file_name} is {most} now (it was {was})"),
            Ok(None) => writeln!(reported, "{file_name} is {most} or less already"),
            Err(e) => writeln!(reported, "{file_name} stays as it is: {e}; what needs it will be off"),
        };
    }
    Ok(reported)
}

fn chown_dir(folder: &Path, owner: u32) -> io::Result<()> {
    match DirBuilder::new().mode(0o700).create(folder) {
        Err(e) if e.kind() != ErrorKind::AlreadyExists => return Err(e),
        _ => {}
    }
    // Links are not followed: the user who created one could choose which file changes its owner.
    let found = fs::symlink_metadata(folder)?;
    match found.is_dir() {
        false => Err(io::Error::new(ErrorKind::NotADirectory, "it is no folder")),
        true if found.uid() == owner => Ok(()),
        true => lchown(folder, Some(owner), None),
    }
}

/// The old value, if it was too high.
fn lower_sysctl(file: &Path, most: i32) -> io::Result<Option<i32>> {
    let was = fs::read_to_string(file)?.trim().parse().map_err(io::Error::other)?;
    if was <= most {
        return Ok(None);
    }
    fs::write(file, most.to_string())?;
    Ok(Some(was))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_folder_is_made_closed_and_a_second_time_changes_nothing() {
        let root = tempfile::tempdir().expect("a folder");
        let me = nix::unistd::geteuid().as_raw();
        let wanted = Prepare { folders: vec![(root.path().join("probe"), me)], settings: vec![] };
        for _ in 0..2 {
            assert!(run(&wanted).expect("done").contains("belongs to user"));
            let found = fs::metadata(root.path().join("probe")).expect("made");
            assert_eq!((found.uid(), found.permissions().mode() & 0o777), (me, 0o700));
        }
    }

    #[test]
    fn a_link_or_a_file_in_the_place_of_a_folder_is_refused() {
        let root = tempfile::tempdir().expect("a folder");
        std::os::unix::fs::symlink("/etc", root.path().join("link")).expect("a link");
        fs::write(root.path().join("file"), "").expect("a file");
        for name in ["link", "file"] {
            let wanted = Prepare { folders: vec![(root.path().join(name), 1)], settings: vec![] };
            assert!(run(&wanted).expect_err("refused").contains("it is no folder"), "{name}");
        }
    }

    #[test]
    fn a_setting_is_lowered_and_never_raised_and_one_that_is_missing_stops_nothing() {
        let root = tempfile::tempdir().expect("a folder");
        let file = root.path().join("paranoid");
        for (was, is) in [("4\n", "2"), ("1\n", "1\n"), ("-1\n", "-1\n")] {
            fs::write(&file, was).expect("written");
            run(&Prepare { folders: vec![], settings: vec![(file.clone(), 2)] }).expect("done");
            assert_eq!(fs::read_to_string(&file).expect("there"), is);
        }
        let missing = Prepare { folders: vec![], settings: vec![(root.path().join("none"), 2)] };
        assert!(run(&missing).expect("goes on").contains("stays as it is"));
    }

    #[test]
    fn an_argument_that_is_not_a_pair_is_refused() {
        assert_eq!(pair::<u32>("/a=b=7"), Ok(("/a=b".into(), 7)));
        assert!(["/a", "/a=", "a=1", "/a=-1"].iter().all(|text| pair::<u32>(text).is_err()));
    }
}
