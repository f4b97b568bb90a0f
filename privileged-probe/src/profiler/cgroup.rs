//! Finds the container and pod of a process in `/proc/PID/cgroup`.
//!
//! The path is parsed from its end, because its beginning depends on the probe's cgroup namespace. The container ID has
//! 64 hex digits, and an earlier element holds the pod's UID. A process whose path matches no known convention belongs
//! to the host.

/// The maximum number of bytes that are read from `/proc/PID/cgroup`.
pub(super) const TEXT_BYTES_MAX: u64 = 64 * 1024;
const ID_DIGITS: usize = 64;
/// The length of a pod's UID, including dashes.
const UID_CHARS: usize = 36;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ContainerRef {
    /// The container ID as 64 hexadecimal digits, or an empty string.
    pub(super) container: String,
    /// The pod's UID with dashes, or an empty string.
    pub(super) pod_uid: String,
    /// The cgroup path that this was parsed from.
    pub(super) path: String,
}

/// Parses the first line that names a container, or else the cgroup v2 line.
pub(super) fn parse_cgroup(text: &str) -> ContainerRef {
    let paths: Vec<&str> = text.lines().filter_map(|l| l.splitn(3, ':').nth(2)).collect();
    paths.iter().find_map(|p| contained(p)).unwrap_or_else(|| ContainerRef {
        path: text.lines().find_map(|l| l.strip_prefix("0::")).or(paths.first().copied()).unwrap_or("").to_owned(),
        ..ContainerRef::default()
    })
}

fn contained(path: &str) -> Option<ContainerRef> {
    let elements: Vec<&str> = path.split('/').filter(|e| !e.is_empty() && *e != "..").collect();
    let at = elements.iter().rposition(|e| container(e).is_some())?;
    let id = elements.get(at).and_then(|e| container(e))?;
    let before = elements.get(..at).unwrap_or_default();
    let uid = before.iter().rev().find_map(|e| pod_uid(e)).unwrap_or_default();
    Some(ContainerRef { container: id.to_owned(), pod_uid: uid, path: path.to_owned() })
}

/// Extracts the ID from `cri-containerd-ID.scope`, `crio-ID`, `docker-ID.scope` or `ID`. conmon only monitors a
/// container, so it is excluded.
fn container(element: &str) -> Option<&str> {
    let name = element.strip_suffix(".scope").unwrap_or(element);
    if name.contains("conmon") {
        return None;
    }
    let id = name.rsplit(['-', ':']).next()?;
    (id.len() == ID_DIGITS && id.bytes().all(|b| b.is_ascii_hexdigit())).then_some(id)
}

/// Extracts the UID from `kubepods-burstable-podUID.slice` (with underscores) or `podUID` (with dashes).
fn pod_uid(element: &str) -> Option<String> {
    let name = element.strip_suffix(".slice").unwrap_or(element);
    let at = name.rfind("pod")?;
    let uid = name.get(at + 3..)?.replace('_', "-");
    let shaped = uid.len() == UID_CHARS && uid.bytes().all(|b| b.is_ascii_hexdigit() || b == b'-');
    shaped.then_some(uid)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";
    const UID: &str = "12345678-9abc-def0-1234-56789abcdef0";

    #[test]
    fn every_runtimes_path_names_its_container_and_pod() {
        let under = UID.replace('-', "_");
        let rows = [
            (
                format!(
                    "/kubepods.slice/kubepods-burstable.slice/kubepods-burstable-pod{under}.slice/cri-containerd-{ID}.scope"
                ),
                ID,
                UID,
            ),
            (
                format!(
                    "/kubepods.slice/kubepods-besteffort.slice/kubepods-besteffort-pod{under}.slice/crio-{ID}.scope"
                ),
                ID,
                UID,
            ),
            (
                format!(
                    "/kubepods.slice/kubepods-besteffort.slice/kubepods-besteffort-pod{under}.slice/crio-conmon-{ID}.scope"
                ),
                "",
                "",
            ),
            (format!("/kubepods.slice/kubepods-pod{under}.slice/cri-containerd-{ID}.scope"), ID, UID),
            (format!("/kubepods/burstable/pod{UID}/{ID}"), ID, UID),
            (format!("/kubepods/pod{UID}/crio-{ID}"), ID, UID),
            (format!("/kubepods/pod{UID}/{ID}/init"), ID, UID),
            (
                format!("/system.slice/containerd.service/kubepods-burstable-pod{under}.slice:cri-containerd:{ID}"),
                ID,
                "",
            ),
            (format!("/../../kubepods-burstable-pod{under}.slice/cri-containerd-{ID}.scope"), ID, UID),
            (format!("/docker/{ID}"), ID, ""),
            (format!("/system.slice/docker-{ID}.scope"), ID, ""),
            ("/system.slice/ssh.service".to_owned(), "", ""),
            ("/".to_owned(), "", ""),
            (format!("/user.slice/{}", &ID[1..]), "", ""),
        ];
        for (path, container, uid) in rows {
            let got = parse_cgroup(&format!("0::{path}\n"));
            assert_eq!((got.container.as_str(), got.pod_uid.as_str()), (container, uid), "{path}");
            assert_eq!(got.path, path);
            let v1 = parse_cgroup(&format!("12:pids:/\n11:cpu,cpuacct:{path}\n1:name=systemd:/\n"));
            assert_eq!(v1.container, container, "v1 {path}");
        }
    }

    #[test]
    fn unexpected_text_names_no_container() {
        for text in ["", "\n", "0::", "x", "0:", "::::", "0::/pod/pod/pod"] {
            assert_eq!(parse_cgroup(text).container, "", "{text:?}");
        }
    }
}
