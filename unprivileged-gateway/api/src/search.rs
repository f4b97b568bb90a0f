//! Searches of the WALs of all nodes.

use crate::{ProcessesResponse, ProfileResponse};

deserializable!(
    /// One page of a search of the WALs. It may have no records although the search continues.
    #[cfg_attr(test, schemars(rename = "{T}SearchPage"))]
    pub struct SearchPage<T: Default> {
        /// The records in the requested order of their own times. A record that several nodes hold occurs once.
        pub records: Vec<T>,
        /// The `cursor` of the next page. Any member accepts it.
        pub next: String,
        pub searched: Searched,
    }

    /// How far a search has come, and which nodes took part.
    #[derive(PartialEq)]
    pub struct Searched {
        /// Whether a part of the time range has not been searched yet.
        pub has_more: bool,
        /// While `has_more` is true, the time up to which the search has come.
        pub reached_ms: u64,
        /// The number of damaged records in the searched part.
        pub unreadable: u64,
        /// The time before which some node has deleted records. It is set if the requested range begins earlier.
        pub deleted_before_ms: Option<u64>,
        /// The nodes that were asked, beginning with the one that responds.
        pub nodes: Vec<NodeAnswer>,
    }

    #[derive(PartialEq)]
    pub struct NodeAnswer {
        pub name: String,
        /// The time at which the node's oldest record of the signal arrived, or null if it has none.
        pub held_since_ms: Option<u64>,
        /// Why the node's records are missing from the result, or null if it has responded.
        pub error: Option<String>,
    }

    pub struct ProfileSearch {
        pub profile: ProfileResponse,
        pub searched: Searched,
    }
);

serializable!(
    pub struct ProcessesSearch {
        pub processes: ProcessesResponse,
        pub searched: Searched,
    }
);

impl Searched {
    /// Names the nodes that did not respond for another page, since the sum of both pages lacks their records.
    pub fn add_failures(&mut self, other: &Searched) {
        for failed in other.nodes.iter().filter(|node| node.error.is_some()) {
            match self.nodes.iter_mut().find(|node| node.name == failed.name) {
                Some(node) => node.error.clone_from(&failed.error),
                None => self.nodes.push(failed.clone()),
            }
        }
    }
}
