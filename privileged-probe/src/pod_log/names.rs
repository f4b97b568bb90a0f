//! Interprets the paths of log files. Names may contain arbitrary bytes.
//!
//! Below a pod root the kubelet's naming is assumed: `N.log`, then `N.log.<time>`, then `N.log.<time>.gz`.

/// The suffixes of unsupported compression formats that log rotation can produce.
const OTHER_COMPRESSION: [&[u8]; 6] = [b".xz", b".zst", b".bz2", b".lz4", b".zip", b".Z"];

/// The index of a root, and a path relative to that root.
pub(super) type Name = (usize, Vec<u8>);

pub(super) fn join(dir: &[u8], name: &[u8]) -> Vec<u8> {
    if dir.is_empty() { name.to_vec() } else { [dir, b"/", name].concat() }
}

/// Returns the path of a container log without the suffix of a rotated file.
pub(super) fn container_log(path: &[u8]) -> &[u8] {
    let name = file_name(path);
    let base = ipc::container_log_base(name).or_else(|| super::docker_names::log_base(name));
    &path[..path.len() - name.len() + base.unwrap_or(name).len()]
}

pub(super) fn file_name(path: &[u8]) -> &[u8] {
    path.rsplit(|&b| b == b'/').next().unwrap_or(path)
}

pub(super) fn directory_of(path: &[u8]) -> &[u8] {
    &path[..path.iter().rposition(|&b| b == b'/').unwrap_or(0)]
}

/// Returns whether a path is `dir` or lies below it. The empty path is the root.
pub(super) fn is_within(path: &[u8], dir: &[u8]) -> bool {
    dir.is_empty() || matches!(path.strip_prefix(dir), Some([] | [b'/', ..]))
}

/// Returns the name of the pod in a path that begins with `NAMESPACE_POD_UID`.
pub(super) fn pod_name(path: &[u8]) -> Option<&[u8]> {
    top_level(path).split(|&b| b == b'_').nth(1)
}

/// Returns the first component of a path, which for pod logs is the pod's directory.
pub(super) fn top_level(path: &[u8]) -> &[u8] {
    path.split(|&b| b == b'/').next().unwrap_or(path)
}

/// Returns whether a path has the form `POD/CONTAINER/N.log`, with or without the suffix of a rotated file.
pub(super) fn is_pod_log(path: &[u8]) -> bool {
    path.split(|&b| b == b'/').count() == 3 && ipc::container_log_base(file_name(path)).is_some()
}

pub(super) fn is_gzip(path: &[u8]) -> bool {
    path.ends_with(b".gz")
}

pub(super) fn has_other_compression(path: &[u8]) -> bool {
    OTHER_COMPRESSION.iter().any(|suffix| path.ends_with(suffix))
}

/// Returns whether `copy` is named like a copy of `original`, such as `app.log.1`, `app.log~`, `app.1.log` or
/// `app-20260101.log` for `app.log`.
pub(super) fn is_named_after(copy: &[u8], original: &[u8]) -> bool {
    let copy = file_name(copy);
    let original = file_name(original);
    let stem = original.iter().rposition(|&b| b == b'.').map_or(original, |dot| &original[..dot]);
    let has_suffix = matches!(copy.strip_prefix(original), Some([next, ..]) if !next.is_ascii_alphanumeric());
    has_suffix || copy != original && matches!(copy.strip_prefix(stem), Some([b'.' | b'-' | b'_', b'0'..=b'9', ..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_are_distinguished_from_other_logs_by_name() {
        for copy in ["app.log.1", "app.log-20260101", "old/app.log.2.gz", "app.1.log", "app-2026.log", "app.log~"] {
            assert!(is_named_after(copy.as_bytes(), b"app.log"), "{copy}");
        }
        for other in ["b/app.log", "app-error.log", "app2.log", "app.logs", "web.log.1"] {
            assert!(!is_named_after(other.as_bytes(), b"app.log"), "{other}");
        }
    }
}
