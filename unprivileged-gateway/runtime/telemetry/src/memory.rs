//! Reads the memory use of this process from `/proc`. Without `/proc`, every size is zero.

/// Returns the resident and virtual memory in bytes, or zeros without `/proc`. `/proc/self/status` is used because its
/// unit does not depend on the page size.
pub fn memory_bytes() -> (u64, u64) {
    status_bytes(["VmRSS:", "VmSize:"]).into()
}

pub(crate) fn status_bytes(keys: [&str; 2]) -> [u64; 2] {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let kib = |key: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(key))?;
        line.trim().trim_end_matches("kB").trim().parse::<u64>().ok()
    };
    keys.map(|key| kib(key).unwrap_or(0) * 1024)
}
