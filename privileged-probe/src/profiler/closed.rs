//! Describes and logs the paths that keep the probe from opening a process's files.
//!
//! A process chooses its paths, so they are shortened, and quoted in the command that is proposed to the operator.

use ipc::ClosedPath;
use std::collections::BTreeSet;
use std::path::Path;

/// The maximum number of paths that are logged. Each is logged once.
const LOGGED_MAX: usize = 256;
const PATH_BYTES_MAX: usize = 512;

#[derive(Default)]
pub(super) struct ClosedPaths {
    logged: BTreeSet<ClosedPath>,
}

impl ClosedPaths {
    /// Describes `closed`, which is `file` or one of the directories above it.
    pub(super) fn report(&mut self, closed: &Path, file: &Path, container: &str) -> ClosedPath {
        let found = describe(closed, closed != file, container, nix::unistd::geteuid().as_raw());
        if self.logged.len() < LOGGED_MAX && self.logged.insert(found.clone()) {
            let what = if found.is_directory { "enter a directory" } else { "read a file" };
            tracing::warn!(
                path = found.path,
                container = Some(container).filter(|id| !id.is_empty()),
                fix = found.fix,
                "cannot {what} from which a process runs code, so its profile lacks names and callers"
            );
        }
        found
    }
}

fn describe(closed: &Path, is_directory: bool, container: &str, uid: u32) -> ClosedPath {
    let path = closed.to_string_lossy().replace(char::is_control, "\u{fffd}");
    let path = path[..path.floor_char_boundary(PATH_BYTES_MAX)].to_owned();
    let is_plain = path.chars().all(|c| c.is_ascii_alphanumeric() || "/._-+".contains(c));
    let quoted = if is_plain { path.clone() } else { format!("'{}'", path.replace('\'', r"'\''")) };
    let right = if is_directory { 'x' } else { 'r' };
    let fix = match container {
        "" => format!("setfacl -m u:{uid}:{right} {quoted}"),
        // Images do not keep access control lists.
        _ => format!("chmod o+{right} {quoted}"),
    };
    ClosedPath { path, is_directory, container: container.to_owned(), fix }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fix_grants_the_least_right_and_quotes_the_path() {
        let fix = |path, is_directory, container| describe(Path::new(path), is_directory, container, 474).fix;
        assert_eq!(fix("/home/app", true, ""), "setfacl -m u:474:x /home/app");
        assert_eq!(fix("/root", true, "c0ffee"), "chmod o+x /root");
        assert_eq!(fix("/it's; $(id)\n.so", false, ""), "setfacl -m u:474:r '/it'\\''s; $(id)\u{fffd}.so'");
    }

    #[test]
    fn a_file_is_told_from_a_directory_and_the_logged_paths_are_bounded() {
        let mut paths = ClosedPaths::default();
        let file = Path::new("/home/app/lib.so");
        assert!(paths.report(Path::new("/home/app"), file, "").is_directory);
        assert!(!paths.report(file, file, "").is_directory);
        for number in 0..2 * LOGGED_MAX {
            let long = format!("/{number}/{}", "ü".repeat(PATH_BYTES_MAX));
            assert!(paths.report(Path::new(&long), file, "").path.len() <= PATH_BYTES_MAX);
        }
        assert_eq!(paths.logged.len(), LOGGED_MAX);
    }
}
