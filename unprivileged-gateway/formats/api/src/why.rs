//! What has become of the records of one pod, service, file, target or trace.

use crate::{NodeAnswer, Problem};
use std::collections::BTreeMap;

deserializable!(
    pub struct WhyResponse {
        /// One line for each step on the way to the destinations.
        pub steps: Vec<WhyStep>,
        /// The kind of the conclusion: `not_found`, `not_read`, `problem`, `nothing_received`, `dropped`,
        /// `no_destination`, `unselected`, `held_back`, `sampled`, `waiting`, `rejected`, `given_up`, `sent` or
        /// `unknown`.
        pub cause: String,
        /// The most likely cause of a missing record, and the remedy.
        pub conclusion: String,
        pub nodes: Vec<NodeAnswer>,
    }

    pub struct WhyStep {
        /// `found`, `read`, `problem`, `received`, `dropped`, `stored`, or a destination as `KIND/NAME`.
        pub step: String,
        pub text: String,
    }

    /// What one node knows.
    pub struct WhyFacts {
        /// Whether it has the list of pods from Kubernetes.
        pub knows_pods: bool,
        pub pods: Vec<WhyPod>,
        /// The containers and targets that this node should read.
        pub inputs: Vec<WhyInput>,
        pub problems: Vec<Problem>,
        pub arrivals: Vec<WhyArrival>,
        /// Whether there were too many senders to count all of them.
        pub lacks_arrivals: bool,
        pub stored: WhyStored,
        pub destinations: Vec<WhyDestination>,
    }

    #[derive(PartialEq, Eq, PartialOrd, Ord)]
    pub struct WhyPod {
        pub namespace: String,
        pub name: String,
        pub node: String,
        /// The phase, or `deleted`.
        pub phase: String,
    }

    pub struct WhyInput {
        /// Such as `the container web`.
        pub name: String,
        /// What happens to it, phrased to follow its name.
        pub state: String,
        /// What to do. It is empty if the input is read.
        pub remedy: String,
    }

    /// The records that have come from one source since the node's start.
    pub struct WhyArrival {
        pub source: String,
        #[cfg_attr(test, schemars(with = "crate::openapi::SignalName"))]
        pub signal: String,
        pub stored: u64,
        /// The records that each rule has dropped, if it has done so within the time range.
        pub dropped: BTreeMap<String, u64>,
        pub idle_ms: u64,
    }

    /// The log records and spans of the time range that are on the disk.
    pub struct WhyStored {
        /// Those that the node has received itself, and those that it has got from another gateway.
        pub received: u64,
        pub relayed: u64,
        /// Whether there may be more, because the search has run out of time or met damage.
        pub is_cut: bool,
    }

    /// What one destination has done with the stored records of one signal.
    pub struct WhyDestination {
        pub name: String,
        #[cfg_attr(test, schemars(with = "crate::openapi::SignalName"))]
        pub signal: String,
        pub is_gateway: bool,
        pub sent: u64,
        pub waiting: u64,
        /// Why records wait, if the destination fails.
        pub error: String,
        /// The records that its `where` does not select.
        pub unselected: u64,
        /// The records that each rule of `hold_back` has held.
        pub held_back: BTreeMap<String, u64>,
        /// The records that were left to tail sampling.
        pub sampled: u64,
        /// The records from before the destination existed, or while it had `intake: false`.
        pub not_taken: u64,
        /// The records of the quarantined items that name the sender, and the backend's newest text.
        pub rejected: u64,
        pub rejection: String,
        /// The records of all senders that each limit has dropped since the node's start.
        pub given_up: BTreeMap<String, u64>,
    }

    /// What a member has received from each source, and from each service of a source.
    pub struct ActivityResponse {
        pub subjects: Vec<Activity>,
    }

    pub struct Activity {
        #[cfg_attr(test, schemars(with = "crate::openapi::SignalName"))]
        pub signal: String,
        /// The key of the source in the configuration.
        pub section: String,
        /// Both are empty for the source as a whole.
        pub namespace: String,
        pub service: String,
        /// The records since the member's start.
        pub records: u64,
        /// How long the subject has existed before its first record.
        pub unused_for_s: u64,
        /// The seconds since the last record of a pod that no longer runs, and of a workload that has no running pod.
        pub gone_pod_idle_s: Option<u64>,
        pub gone_workload_idle_s: Option<u64>,
    }
);
