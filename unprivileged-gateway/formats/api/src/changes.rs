//! What has changed in a service between two time ranges or two versions, and its replicas.

use crate::Searched;

serializable!(
    /// Changes are listed in the order of these values.
    #[derive(Copy, Default, PartialEq, Eq, PartialOrd, Ord, serde::Deserialize)]
    #[serde(rename_all = "snake_case")]
    pub enum ChangeKind {
        /// The share of the responses that have an HTTP status.
        Status,
        Exception,
        Pattern,
        Call,
        Statement,
        Function,
        Memory,
        /// The rate, the failures or a percentile of the requests.
        #[default]
        #[serde(other)]
        Figure,
    }

    #[derive(Copy, Default, PartialEq, Eq, serde::Deserialize)]
    #[serde(rename_all = "snake_case")]
    pub enum ChangeUnit {
        PerRequest,
        PerSecond,
        MsPerRequest,
        MsPerSecond,
        Ms,
        Bytes,
        /// A number from 0 to 1.
        #[default]
        #[serde(other)]
        Share,
    }
);

deserializable!(
    pub struct ChangesResponse {
        pub before: ComparedSide,
        pub after: ComparedSide,
        /// The rate, the failures and the percentiles of the requests, whether or not they have changed.
        pub figures: Vec<Change>,
        /// The differences that are large and unlikely to be chance, up to 10 of each kind.
        pub changes: Vec<Change>,
        /// Sentences that say what could not be compared.
        pub notes: Vec<String>,
        /// What the records of both sides cover.
        pub searched: Searched,
    }

    pub struct ComparedSide {
        pub from_ms: u64,
        pub to_ms: u64,
        /// The `service.version`, or an empty string if time ranges are compared.
        pub version: String,
        pub requests: u64,
    }

    pub struct Change {
        pub kind: ChangeKind,
        pub name: String,
        pub unit: ChangeUnit,
        /// `before` is 0 for what is new, and `after` for what is gone.
        pub before: f64,
        pub after: f64,
        /// The `q` that finds the traces or the log records, and the `pattern` that finds the lines. They may be empty.
        pub traces_search: String,
        pub lines_search: String,
        pub pattern: String,
    }

    pub struct ReplicasResponse {
        /// Those with the most memory come first, up to 100.
        pub replicas: Vec<Replica>,
        pub searched: Searched,
    }

    /// A pod, or a process outside of pods, that the probe has profiled.
    pub struct Replica {
        pub node: String,
        /// The pod as `NAMESPACE/POD`, or an empty string.
        pub pod: String,
        /// This is null for a pod.
        pub pid: Option<u32>,
        /// The script or the name of its busiest process.
        pub program: String,
        /// The start of its first profile in the time range, and the end of its last one.
        pub first_ms: u64,
        pub last_ms: u64,
        /// The average between those times.
        pub cores: f64,
        /// The latest resident memory of its processes, or null if the probe has sent none.
        pub resident_bytes: Option<u64>,
        /// The resident memory in each of 15 parts of the time range.
        pub memory_trend: Vec<Option<u64>>,
        /// The times at which all processes of that program were replaced.
        pub restarts_ms: Vec<u64>,
    }
);
