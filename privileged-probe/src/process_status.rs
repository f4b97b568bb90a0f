//! The probe's privileges and resource use, as `/proc/self/status` reports them.
//!
//! That file describes the main thread. The other threads start after the drop, so they inherit its capabilities.

use ipc::{CapabilitySets, Status};
use nix::time::{ClockId, clock_gettime};
use std::time::{SystemTime, UNIX_EPOCH};

pub(crate) fn unix_ns() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |d| u64::try_from(d.as_nanos()).unwrap_or(u64::MAX))
}

/// Updates the fields that describe the process. A field that cannot be read keeps its previous value.
pub fn update(status: &mut Status) {
    if let Ok(text) = std::fs::read_to_string("/proc/self/status") {
        read_status(&text, status);
    }
    if let Ok(t) = clock_gettime(ClockId::CLOCK_PROCESS_CPUTIME_ID) {
        status.cpu_ns =
            u64::try_from(t.tv_sec()).unwrap_or(0) * 1_000_000_000 + u64::try_from(t.tv_nsec()).unwrap_or(0);
    }
}

fn read_status(text: &str, status: &mut Status) {
    let field = |name: &str| text.lines().find_map(|l| l.strip_prefix(name)?.strip_prefix(':')).unwrap_or("").trim();
    let mask = |name: &str| u64::from_str_radix(field(name), 16).unwrap_or(u64::MAX);
    // The line lists the real, effective, saved and file system IDs. Report the effective one.
    let id = |name: &str| field(name).split_whitespace().nth(1).and_then(|n| n.parse().ok()).unwrap_or(0);
    status.caps = CapabilitySets {
        effective: mask("CapEff"),
        permitted: mask("CapPrm"),
        inheritable: mask("CapInh"),
        ambient: mask("CapAmb"),
        bounding: mask("CapBnd"),
    };
    if let Ok(kib) = field("VmRSS").trim_end_matches(" kB").parse::<u64>() {
        status.rss_bytes = kib << 10;
    }
    status.no_new_privs = field("NoNewPrivs") == "1";
    status.seccomp = field("Seccomp").parse().unwrap_or(0);
    status.uid = id("Uid");
    status.gid = id("Gid");
    status.groups = field("Groups").split_whitespace().filter_map(|g| g.parse().ok()).collect();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proc_status_is_parsed() {
        let mut status = Status::default();
        let text = "Name:\tprobe\nUid:\t1\t62474\t3\t4\nGid:\t0\t0\t0\t0\nGroups:\t0 4 \nCapInh:\t0\n\
            CapPrm:\t0000000000080000\n\
                    CapEff:\t0000000000080000\nCapBnd:\t000000c000080000\nCapAmb:\t0\nNoNewPrivs:\t1\nSeccomp:\t2\n\
            Seccomp_filters:\t1\n";
        read_status(text, &mut status);
        assert_eq!((status.uid, status.gid, status.groups.as_slice()), (62_474, 0, &[0, 4][..]));
        assert_eq!((status.caps.effective, status.caps.bounding), (1 << 19, 0xc0_0008_0000));
        assert!(status.no_new_privs);
        assert_eq!(status.seccomp, 2);
    }

    #[test]
    fn a_capability_set_that_cannot_be_read_counts_as_full() {
        let mut status = Status::default();
        read_status("nothing of the kind", &mut status);
        assert_eq!(status.caps.effective, u64::MAX);
        assert!(!status.no_new_privs);
    }

    #[test]
    fn update_reports_memory_cpu_time_and_uid() {
        let mut status = Status::default();
        update(&mut status);
        assert!(status.rss_bytes > 100_000 && status.cpu_ns > 0);
        assert_eq!(status.uid, nix::unistd::geteuid().as_raw());
    }
}
