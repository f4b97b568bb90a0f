//! Removes the part of a unit's name that systemd or a container runtime makes up for each run.
//!
//! Every login, connection and container would otherwise be a new stream, of which backends allow only so many.

/// Returns the name that all runs of a unit share, or `None` if the name is a lasting one.
pub(super) fn lasting(unit: &str) -> Option<String> {
    let (stem, kind) = unit.rsplit_once('.').filter(|(_, kind)| ["service", "scope", "timer"].contains(kind))?;
    if let Some((template, instance)) = stem.split_once('@') {
        return (is_connection(instance) || is_hash(instance)).then(|| format!("{template}@.{kind}"));
    }
    // Podman names the units of a health check after the container.
    if stem.split('-').all(is_hash) {
        return Some(format!("container.{kind}"));
    }
    // Only transient units have made-up names. A service such as `redis-6379` has a lasting one.
    if kind != "scope" && !stem.starts_with("run-") {
        return None;
    }

    let mut kept = stem;
    while let Some((before, last)) = kept.rsplit_once('-') {
        let is_within_uuid = kept != stem && last.len() == 4 && is_hex(last);
        if !is_serial(last) && !is_within_uuid {
            break;
        }
        kept = before;
    }
    (kept != stem).then(|| format!("{kept}.{kind}"))
}

/// A socket numbers its connections, and adds their addresses, the numbers of their process and user, or `unknown`.
fn is_connection(instance: &str) -> bool {
    let Some((number, rest)) = instance.split_once('-') else { return false };
    let has_process = rest.contains('-') && rest.split(['-', '_']).all(is_number);
    is_number(number) && (rest.contains(':') || has_process || rest.ends_with("unknown"))
}

/// A serial is a number or a hash, either of which may follow a letter, as in `session-c2` and `run-u17`.
fn is_serial(part: &str) -> bool {
    let rest = part.strip_prefix(['c', 'i', 'p', 'r', 'u']).unwrap_or(part);
    is_number(rest) || is_hash(rest) || is_hash(part)
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

fn is_hex(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn is_hash(text: &str) -> bool {
    text.len() >= 8 && is_hex(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbered_units_share_a_name_and_lasting_ones_keep_theirs() {
        let hash = "5e".repeat(16);
        for (unit, expected) in [
            ("session-4711.scope", "session.scope"),
            ("session-c2.scope", "session.scope"),
            ("sshd@12-10.0.0.1:22-10.0.0.2:50112.service", "sshd@.service"),
            ("sshd@3-4100-[::1]:22-[::1]:50112.service", "sshd@.service"),
            ("systemd-coredump@0-1234-0.service", "systemd-coredump@.service"),
            (&format!("run-r{hash}.service"), "run.service"),
            ("run-u17.service", "run.service"),
            ("run-p812-i813.timer", "run.timer"),
            (&format!("cri-containerd-{hash}{hash}.scope"), "cri-containerd.scope"),
            (&format!("{hash}-12ab34cd56.service"), "container.service"),
            ("snap.lxd.lxc-1b2c3d4e-12ab-4c3d-9e8f-0123456789ab.scope", "snap.lxd.lxc.scope"),
        ] {
            assert_eq!(lasting(unit).as_deref(), Some(expected), "{unit}");
        }
        let kept = ["postgresql@15-main.service", "user@1000.service", "getty@tty1.service", "ceph-osd@12.service"];
        for unit in kept.into_iter().chain(["redis-6379.service", "init.scope", "run-user-1000.mount", "kernel", ""]) {
            assert_eq!(lasting(unit), None, "{unit}");
        }
    }
}
