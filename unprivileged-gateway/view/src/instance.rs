//! Identifies the instance of a service that sent a record: its pod, or its process on this host.

use api::Instance;

/// The maximum length of a name that the view keeps for a service or for one of its parts, such as a pod.
pub(super) const NAME_BYTES_MAX: usize = 256;

/// `local_pid` is the `process.pid` of a loopback sender outside containers. Other pids are meaningless here.
pub(super) fn instance_of(namespace: Option<&str>, pod: Option<&str>, local_pid: Option<u32>) -> Option<Instance> {
    let pod = namespace.zip(pod).filter(|(namespace, pod)| namespace.len().max(pod.len()) <= NAME_BYTES_MAX);
    pod.map(|(namespace, pod)| Instance::Pod { namespace: namespace.into(), pod: pod.into() })
        .or(local_pid.map(|pid| Instance::Process { pid }))
}

pub(super) fn is_loopback(peer: &str) -> bool {
    peer.parse().is_ok_and(|address: std::net::IpAddr| address.is_loopback())
}
