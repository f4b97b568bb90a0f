//! The state of the probe.

use crate::LastError;

serializable!(
    #[derive(Default)]
    pub struct ProbeResponse {
        pub configured: bool,
        pub connected: bool,
        pub socket: String,
        /// The time of the last change of `connected`.
        pub since_ms: u64,
        pub last_error: Option<LastError>,
        /// The probe that connected last. It is kept after the probe disconnects, as is `status`.
        pub hello: Option<ProbeHello>,
        pub status: Option<ipc::Status>,
        pub rates: ProbeRates,
        /// The log files at the probe's last scan. It is null if the probe has not reported any.
        pub files: Option<ipc::FileReport>,
    }

    /// Identifies the probe and its machine.
    pub struct ProbeHello {
        pub host: String,
        /// The kernel release, as printed by `uname -r`.
        pub kernel: String,
        /// The number of online CPUs.
        pub cpus: u32,
        /// The requested number of samples per second and CPU.
        pub hz: u32,
        /// A hexadecimal ID that changes at each start of the probe.
        pub start: String,
        /// The kernel's boot ID.
        pub boot: String,
        /// The version of the probe's protocol.
        pub version: u8,
        pub features: Vec<ipc::Feature>,
    }

    /// Rates per second over the latest ten status messages.
    #[derive(Default)]
    pub struct ProbeRates {
        pub cpus: Vec<CpuRate>,
        pub lost_per_s: f64,
        pub log_bytes_per_s: f64,
        /// The probe's usage as a percentage of one CPU. It includes the BPF programs if the kernel accounts for them.
        pub probe_cpu_percent: f64,
    }

    /// The samples per second on one CPU.
    pub struct CpuRate {
        pub cpu: u32,
        pub per_s: f64,
    }
);
