//! Releases of the records that the rules of a destination have held back.

use crate::NodeAnswer;

deserializable!(
    /// The result of a release. The counted records are synced for delivery, and are sent like any backlog.
    #[derive(PartialEq)]
    pub struct ReleaseResponse {
        /// The number of newly released log lines. A line counts once for each destination that gets it.
        pub logs: u64,
        /// The number of newly released spans, counted in the same way.
        pub spans: u64,
        /// The number of matching records that an earlier release or tail sampling has sent.
        pub released_earlier: u64,
        /// The number of damaged records in the searched part of the WALs.
        pub unreadable: u64,
        /// The destinations that hold records back or have done so, including those that get nothing.
        pub destinations: Vec<DestinationRelease>,
        /// Whether a node has reached its limit of records. The same request then releases the next ones.
        pub is_cut: bool,
        /// Whether a node is still searching. It continues, and the numbers are those that it has reached.
        pub is_running: bool,
        /// The nodes that were asked, beginning with the one that responds.
        pub nodes: Vec<NodeAnswer>,
        /// It is set for a release from an archive.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub archive: Option<crate::ArchiveRead>,
        /// Why a backend may reject the records of an archive.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub warnings: Vec<String>,
        /// Why a release from an archive makes no progress now.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub waits_for: Option<String>,
    }

    /// The records that are newly released to one destination.
    #[derive(PartialEq)]
    pub struct DestinationRelease {
        /// The destination as `KIND/NAME`.
        pub destination: String,
        pub logs: u64,
        pub spans: u64,
    }

    /// The result of a notification from Alertmanager.
    pub struct AlertReleaseResponse {
        /// The sum of the releases.
        pub released: ReleaseResponse,
        /// The number of different selections that were released.
        pub selections: u64,
        /// The number of alerts that are resolved, or have no label that selects records.
        pub ignored: u64,
        /// The number of selections above the maximum for one notification. They were not released.
        pub omitted: u64,
    }

    #[cfg_attr(test, schemars(inline))]
    pub struct Alert {
        /// `firing` or `resolved`.
        pub status: String,
        /// The labels `trace_id`, `namespace`, `pod` and `service` select the records.
        pub labels: std::collections::BTreeMap<String, String>,
        /// The time at which the alert began to fire, in RFC 3339.
        #[serde(rename = "startsAt")]
        pub starts_at: String,
    }
);

serializable!(
    /// The fields of Alertmanager's webhook that are read.
    #[derive(serde::Deserialize)]
    pub struct AlertNotification {
        pub alerts: Vec<Alert>,
    }
);
