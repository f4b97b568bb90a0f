//! Says which group would let the probe read a path that it is denied.
//!
//! Only the owner's group and the mode are examined, so access control lists are not considered.

use nix::unistd::{Gid, Group, getegid, getgroups};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

pub(super) const GENERAL_REMEDY: &str = "grant read permission to the probe's user or one of its groups";

/// Returns the advice for an absolute path. It may block on a share.
pub(super) fn remedy(path: &Path) -> String {
    // A directory that cannot be entered is the last one on the path whose metadata can be read.
    let Some((closed, meta)) = path.ancestors().find_map(|it| Some((it, it.metadata().ok()?))) else {
        return GENERAL_REMEDY.into();
    };
    let (group, mode) = (group_name(meta.gid()), meta.mode() & 0o7777);
    let needed = if meta.is_dir() { 0o050 } else { 0o040 };
    let gid = Gid::from_raw(meta.gid());
    let has_group = gid == getegid() || getgroups().is_ok_and(|groups| groups.contains(&gid));
    if has_group || mode & needed != needed {
        return format!("{GENERAL_REMEDY}; {closed:?} has the group {group} and the mode {mode:04o}");
    }
    format!(
        "give the probe the group {group}, which may read {closed:?}: use `extraGroups` on NixOS, \
         `SupplementaryGroups=` in another unit, or --group if it starts as root"
    )
}

fn group_name(gid: u32) -> String {
    match Group::from_gid(Gid::from_raw(gid)) {
        Ok(Some(group)) => format!("{} ({gid})", group.name),
        // A container does not know the groups of its node.
        Ok(None) | Err(_) => gid.to_string(),
    }
}
