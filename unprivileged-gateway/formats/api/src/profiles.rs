//! Profiled processes and flame graphs.

use crate::CoveredRange;
use std::collections::BTreeMap;
use std::sync::Arc;

serializable!(
    /// Where a profile comes from.
    #[derive(Copy, Default, PartialEq, Eq, PartialOrd, Ord, serde::Deserialize)]
    #[serde(rename_all = "snake_case")]
    pub enum ProfileSource {
        #[default]
        Probe,
        Pull,
        Push,
    }

    pub struct ProcessesResponse {
        pub covers: CoveredRange,
        pub total_samples: u64,
        /// The sampling period of the newest window.
        pub period_ns: u64,
        /// The groups, in descending order of samples.
        pub groups: Vec<ProcessGroup>,
        /// The number of omitted groups.
        pub cut: usize,
        pub timeline: CpuTimeline,
    }

    /// The processes of one service, container and pod.
    pub struct ProcessGroup {
        pub service: Arc<str>,
        /// The name of the process with the most samples.
        pub comm: Arc<str>,
        pub container: Arc<str>,
        pub namespace: Arc<str>,
        pub pod: Arc<str>,
        pub samples: u64,
        pub cpu_ms: f64,
        /// The processes, in descending order of samples.
        pub processes: Vec<ProcessSamples>,
        /// The number of omitted processes.
        pub cut: usize,
    }
);

deserializable!(
    #[derive(PartialEq)]
    pub struct ProcessSamples {
        pub pid: u32,
        pub comm: Arc<str>,
        /// The script that the process runs. It is empty if unknown, as is `service`.
        pub script: Arc<str>,
        pub service: String,
        pub samples: u64,
        /// The resident memory at the end of the latest profile that has it. It is omitted if the probe has sent none.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub resident_bytes: Option<u64>,
    }

    /// The CPU cores that the selected processes used over time, or the average number of their sleeping threads.
    #[derive(PartialEq)]
    pub struct CpuTimeline {
        pub t0_ms: u64,
        pub step_ms: u64,
        pub cores: Vec<f64>,
    }

    pub struct SourceSamples {
        pub source: ProfileSource,
        pub samples: u64,
    }

    /// The samples that lack callers or names for one reason.
    pub struct IncompleteSamples {
        /// `no_access`, `deleted_file`, `no_symbols`, `dotnet`, `jit`, `unread_name`, or a key of `ends`.
        pub reason: String,
        pub samples: u64,
        /// A sentence that says what has happened.
        pub cause: String,
        /// A sentence that says what helps.
        pub remedy: String,
    }

    /// One flame graph.
    pub struct ProfileResponse {
        pub covers: CoveredRange,
        pub samples: u64,
        /// The samples of threads that wait for work, which a condensed profile of time asleep omits.
        pub idle_samples: u64,
        /// The samples by where they come from.
        pub sources: Vec<SourceSamples>,
        /// The samples of pulled and pushed profiles that are omitted, because the probe has sampled the same processes
        /// at the same time.
        pub replaced_samples: u64,
        /// The samples that lack callers or names.
        pub incomplete_samples: u64,
        /// The largest parts of `incomplete_samples`, in descending order.
        pub incomplete: Vec<IncompleteSamples>,
        pub period_ns: u64,
        /// Samples by the reason for which unwinding stopped.
        pub ends: BTreeMap<String, u64>,
        pub names: Vec<String>,
        pub files: Vec<String>,
        /// Each node is parent, name, file, kind, self and total; the first three are indices. Node 0 is the root, and
        /// parents precede their children. The kinds are 0 for native user code, 1 for the kernel, 2 for Python, 3 for
        /// the marker of a truncated stack, 4 for Java, 5 for JavaScript, 6 for PHP, 7 for Ruby and 8 for .NET.
        pub nodes: Vec<[u64; 6]>,
        /// The number of omitted nodes. The smallest are omitted first.
        pub cut: usize,
        /// With `condensed=1`, the nodes of libraries that only pass their samples on to one callee.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub trunk: Vec<u32>,
        /// With `timeline=1`, the usage of the selected processes in the whole local view, whatever the time range is.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub timeline: Option<CpuTimeline>,
    }
);
