//! The quarantine, which holds the records that backends rejected, and the operations on it.

use crate::NodeAnswer;

deserializable!(
    pub struct QuarantineResponse {
        /// The number of items in the whole quarantine, to which `bytes` and `records` also refer.
        pub total: u64,
        pub bytes: u64,
        pub records: u64,
        /// The items, newest first, with `text` and `labels` truncated to 1 KiB.
        pub items: Vec<QuarantineItem>,
        /// The nodes that were asked, if there is a `scope`.
        pub nodes: Vec<NodeAnswer>,
    }

    pub struct QuarantineItem {
        pub id: u64,
        pub at_ms: u64,
        pub destination: String,
        #[cfg_attr(test, schemars(with = "crate::openapi::SignalName"))]
        pub signal: String,
        /// The gateway that quarantined the item, which may have handed it over since. It may be empty.
        pub node: String,
        /// The sequence number of the original frame in the signal's WAL.
        pub seq: u64,
        pub reason: String,
        /// The backend's error text.
        pub text: String,
        /// The label sets of the item's streams, separated by spaces.
        pub labels: String,
        pub records: u64,
        /// The format of the payload, such as `line`, `otlp`, `loki` or `frame`.
        pub format: String,
        /// The size of the payload.
        pub bytes: u64,
    }

    pub struct QuarantineReplayResponse {
        pub destinations: Vec<DestinationReplay>,
        /// The nodes that were asked, if there is a `scope`.
        pub nodes: Vec<NodeAnswer>,
    }

    pub struct DestinationReplay {
        pub destination: String,
        /// The number of accepted items.
        pub sent: u64,
        /// The number of records in the accepted items.
        pub records: u64,
        /// The number of items that were rejected again.
        pub refused: u64,
        /// The number of items that were not sent or got no response.
        pub left: u64,
        /// The reason why the first remaining item was not delivered.
        pub why: Option<String>,
    }

    pub struct PurgeResponse {
        /// Whether the items were deleted, and not only listed.
        pub purged: bool,
        pub destinations: Vec<PurgedItems>,
        /// The nodes that were asked, if there is a `scope`.
        pub nodes: Vec<NodeAnswer>,
    }

    pub struct PurgedItems {
        pub destination: String,
        #[cfg_attr(test, schemars(with = "crate::openapi::SignalName"))]
        pub signal: String,
        /// The number of items.
        #[serde(rename = "pieces")]
        pub items: u64,
        pub records: u64,
        pub bytes: u64,
    }

    pub struct SetAsideResponse {
        pub destination: String,
        pub set_aside: Vec<SetAsideRecords>,
    }

    /// Records that will be quarantined at the next retry.
    pub struct SetAsideRecords {
        #[cfg_attr(test, schemars(with = "crate::openapi::SignalName"))]
        pub signal: String,
        pub records: u64,
        /// The stream labels or `service.name` of the records. It is empty if they are unknown.
        pub from: String,
        /// The backend's error text.
        pub text: String,
    }
);

serializable!(
    #[derive(Default, serde::Deserialize)]
    pub struct QuarantineItemResponse<P = serde_json::Value> {
        #[serde(flatten)]
        pub item: QuarantineItem,
        #[cfg_attr(test, schemars(with = "crate::openapi::Payload"))]
        pub payload: P,
    }
);
