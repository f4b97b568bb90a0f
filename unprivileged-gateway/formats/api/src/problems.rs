//! The list of problems: everything that the configuration asks for, and that is not collected or delivered.

deserializable!(
    /// The problems of one node, or of all nodes.
    #[derive(PartialEq, Eq)]
    pub struct ProblemList {
        /// The problems, most urgent first.
        pub problems: Vec<Problem>,
        /// The minimum number of further problems, for which the list has no room.
        pub omitted: u64,
        /// What is collected, compared with what Kubernetes says exists.
        pub coverage: Vec<Coverage>,
    }

    pub struct ProblemsResponse {
        pub now_ms: u64,
        /// The number of nodes that the list covers.
        pub nodes: u64,
        /// The nodes that are expected, and whose problems are not known yet.
        pub unheard: Vec<String>,
        #[serde(flatten)]
        pub list: ProblemList,
    }

    /// One cause, with all the files, senders or other subjects that it affects.
    #[derive(PartialEq, Eq)]
    pub struct Problem {
        /// The value of the label `kind` of `bulkhead_problems`, such as `file_skipped`.
        pub kind: String,
        /// The kind in a few words.
        pub title: String,
        /// Tells apart the problems of one kind. Its form may change between versions.
        pub cause: String,
        /// Whether records were lost, or a WAL refuses them or soon will.
        pub is_at_risk: bool,
        /// The affected node, or the first of them.
        pub node: String,
        /// The number of affected nodes.
        pub node_count: u64,
        /// Some of the other affected nodes.
        pub other_nodes: Vec<String>,
        /// What is affected, such as a path, a sender, a scrape job or a destination.
        pub subject: String,
        /// The number of affected subjects.
        pub count: u64,
        /// Some of the other subjects.
        pub examples: Vec<String>,
        /// What has happened to `subject`.
        pub text: String,
        /// What to do.
        pub remedy: String,
        /// The start, on the clock of the node.
        pub since_ms: u64,
        /// What is lost, refused or waiting, if that is known.
        pub cost: Option<Cost>,
    }

    #[derive(PartialEq, Eq)]
    pub struct Cost {
        pub amount: u64,
        /// The unit, such as `records waiting`, `records lost`, `bytes unread` or `requests refused`.
        pub unit: String,
    }

    /// Compares the containers, monitors, annotated pods or nodes that exist with those that are collected.
    #[derive(PartialEq, Eq)]
    pub struct Coverage {
        #[cfg_attr(test, schemars(extend("enum" = ["containers", "monitors", "annotated_pods", "nodes"])))]
        pub of: String,
        /// The number that exist.
        pub total: u64,
        pub collected: u64,
        /// The number that the operator has excluded.
        pub excluded: u64,
        /// Whether all members count the same objects, so that their figures are not added.
        pub is_shared: bool,
        /// The figures in words, such as `logs of 41 of 43 containers`.
        pub text: String,
    }
);

impl ProblemList {
    pub fn is_empty(&self) -> bool {
        self.problems.is_empty() && self.omitted == 0
    }
}

impl Problem {
    /// Returns the subject, the number of the others, and what has happened.
    pub fn summary(&self) -> String {
        match self.count.saturating_sub(1) {
            0 => format!("{}: {}", self.subject, self.text),
            others => format!("{} and {others} more: {}", self.subject, self.text),
        }
    }
}
