//! Recognises the names of Docker's log files, `ID/ID-json.log`, and of Podman's, `ID/userdata/ctr.log`.
//!
//! The runtime writes to the live file, which has that name. A rotated file has a suffix such as `.1` or `.2.gz`.

const ID_DIGITS: usize = 64;
pub(super) const DOCKER_LOG: &[u8] = b"-json.log";
pub(super) const PODMAN_DIR: &[u8] = b"userdata";
pub(super) const PODMAN_LOG: &[u8] = b"ctr.log";

fn is_id(name: &[u8]) -> bool {
    name.len() == ID_DIGITS && name.iter().all(u8::is_ascii_hexdigit)
}

/// Returns the name of the live file if `name` is that of a container's live or rotated file.
pub(super) fn log_base(name: &[u8]) -> Option<&[u8]> {
    let rest = match name.split_at_checked(ID_DIGITS) {
        Some((id, rest)) if is_id(id) => rest.strip_prefix(DOCKER_LOG),
        _ => name.strip_prefix(PODMAN_LOG),
    }?;
    matches!(rest, [] | [b'.', b'0'..=b'9', ..]).then(|| &name[..name.len() - rest.len()])
}

/// Returns whether a directory of this name, `depth` levels below the root, may hold log files.
pub(super) fn is_directory(depth: usize, name: &[u8]) -> bool {
    depth == 0 && is_id(name) || depth == 1 && name == PODMAN_DIR
}
