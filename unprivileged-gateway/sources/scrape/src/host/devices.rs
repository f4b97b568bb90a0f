//! Collects the counters of disks and network interfaces.
//!
//! Like node-exporter, it skips partitions, RAM and loop disks, and the loopback interface. The number of devices is
//! limited.

use super::SampleWriter;
use super::files::{HostReadError, Root, malformed, number};
use metrics::series::Type::{self, Counter, Gauge};

/// The maximum number of disks, and of network interfaces, that become series.
const DEVICES_MAX: usize = 1024;
/// The sector size of `/proc/diskstats`, which does not depend on the disk.
const SECTOR_BYTES: f64 = 512.0;
/// The time unit of `/proc/diskstats`, in seconds.
const MILLISECOND: f64 = 0.001;

/// The index of a column after the device name, and its family, type, scale factor and help text.
type Column = (usize, &'static str, Type, f64, &'static str);

const DISK: [Column; 17] = [
    (0, "reads_completed_total", Counter, 1.0, "The total number of reads completed successfully."),
    (1, "reads_merged_total", Counter, 1.0, "The total number of reads merged."),
    (2, "read_bytes_total", Counter, SECTOR_BYTES, "The total number of bytes read successfully."),
    (3, "read_time_seconds_total", Counter, MILLISECOND, "The total number of seconds spent by all reads."),
    (4, "writes_completed_total", Counter, 1.0, "The total number of writes completed successfully."),
    (5, "writes_merged_total", Counter, 1.0, "The number of writes merged."),
    (6, "written_bytes_total", Counter, SECTOR_BYTES, "The total number of bytes written successfully."),
    (7, "write_time_seconds_total", Counter, MILLISECOND, "This is the total number of seconds spent by all writes."),
    (8, "io_now", Gauge, 1.0, "The number of I/Os currently in progress."),
    (9, "io_time_seconds_total", Counter, MILLISECOND, "Total seconds spent doing I/Os."),
    (10, "io_time_weighted_seconds_total", Counter, MILLISECOND, "The weighted # of seconds spent doing I/Os."),
    (11, "discards_completed_total", Counter, 1.0, "The total number of discards completed successfully."),
    (12, "discards_merged_total", Counter, 1.0, "The total number of discards merged."),
    (13, "discarded_sectors_total", Counter, 1.0, "The total number of sectors discarded successfully."),
    (
        14,
        "discard_time_seconds_total",
        Counter,
        MILLISECOND,
        "This is the total number of seconds spent by all discards.",
    ),
    (15, "flush_requests_total", Counter, 1.0, "The total number of flush requests completed successfully"),
    (
        16,
        "flush_requests_time_seconds_total",
        Counter,
        MILLISECOND,
        "This is the total number of seconds spent by all flush requests.",
    ),
];

pub(super) fn disks(root: &Root, out: &mut SampleWriter<'_>) -> Result<(), HostReadError> {
    let text = root.read("diskstats")?;
    let mut rows = Vec::new();
    for line in text.lines() {
        let mut words = line.split_ascii_whitespace().skip(2);
        let device = words.next().ok_or_else(|| malformed("diskstats", "a device name on each line"))?;
        if is_excluded_disk(device) || rows.len() == DEVICES_MAX {
            continue;
        }
        let numbers: Option<Vec<f64>> = words.map(number).collect();
        let numbers = numbers
            .filter(|numbers| numbers.len() >= 11)
            .ok_or_else(|| malformed("diskstats", "at least 11 counters per device"))?;
        rows.push((device.to_owned(), numbers));
    }
    for (at, family, kind, factor, help) in DISK {
        let name = format!("node_disk_{family}");
        // Kernels before 4.18 and 5.5 have fewer columns.
        let values: Vec<_> = rows.iter().filter_map(|(device, numbers)| Some((device, numbers.get(at)?))).collect();
        if !values.is_empty() {
            out.family(&name, kind, help);
        }
        for (device, value) in values {
            out.row(&name, &[("device", device)], value * factor);
        }
    }
    Ok(())
}

/// Implements node-exporter's filter `^(ram|loop|fd|(h|s|v|xv)d[a-z]|nvme\d+n\d+p)\d+$`.
fn is_excluded_disk(device: &str) -> bool {
    let stem = device.trim_end_matches(|c: char| c.is_ascii_digit());
    if stem.len() == device.len() {
        return false;
    }
    let disk = ["hd", "sd", "vd", "xvd"].into_iter().filter_map(|kind| stem.strip_prefix(kind));
    let letter = |rest: &str| rest.len() == 1 && rest.bytes().all(|byte| byte.is_ascii_lowercase());
    let nvme = |rest: &str| {
        let digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        rest.split_once('n').is_some_and(|(controller, space)| digits(controller) && digits(space))
    };
    matches!(stem, "ram" | "loop" | "fd")
        || disk.into_iter().any(letter)
        || stem.strip_prefix("nvme").and_then(|rest| rest.strip_suffix('p')).is_some_and(nvme)
}

const RECEIVED: [&str; 8] = ["bytes", "packets", "errs", "drop", "fifo", "frame", "compressed", "multicast"];
const SENT: [&str; 8] = ["bytes", "packets", "errs", "drop", "fifo", "colls", "carrier", "compressed"];

pub(super) fn network(root: &Root, out: &mut SampleWriter<'_>) -> Result<(), HostReadError> {
    let text = root.read("net/dev")?;
    let mut rows = Vec::new();
    for line in text.lines().skip(2) {
        // An interface name may contain a colon, but a number cannot.
        let (device, numbers) =
            line.rsplit_once(':').ok_or_else(|| malformed("net/dev", "an interface name on each line"))?;
        let numbers: Option<Vec<f64>> = numbers.split_ascii_whitespace().map(number).collect();
        let numbers = numbers
            .filter(|numbers| numbers.len() >= 16)
            .ok_or_else(|| malformed("net/dev", "at least 16 counters per interface"))?;
        if device.trim() != "lo" && rows.len() < DEVICES_MAX {
            rows.push((device.trim().to_owned(), numbers));
        }
    }
    let columns =
        RECEIVED.iter().map(|part| format!("receive_{part}")).chain(SENT.iter().map(|part| format!("transmit_{part}")));
    for (at, column) in columns.enumerate() {
        let name = format!("node_network_{column}_total");
        out.family(&name, Counter, &format!("Network device statistic {column}."));
        for (device, numbers) in &rows {
            out.row(&name, &[("device", device)], numbers.get(at).copied().unwrap_or(0.0));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::is_excluded_disk;

    #[test]
    fn partitions_and_memory_disks_are_skipped_and_disks_are_not() {
        for device in ["sda1", "vda15", "xvdb2", "hdc9", "loop0", "ram12", "fd0", "nvme0n1p3", "nvme10n2p11"] {
            assert!(is_excluded_disk(device), "{device}");
        }
        for device in ["sda", "vda", "nvme0n1", "dm-0", "md127", "sr0", "zram0", "mmcblk0p1", "sdaa1", "nvme0c0n1", "7"]
        {
            assert!(!is_excluded_disk(device), "{device}");
        }
    }
}
