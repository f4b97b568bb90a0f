//! The edges of the graph: which destinations the records of each source led to, and the filters on the way.
//!
//! Parts of the old configuration are named by their positions. Scrape jobs share one name of a source, and so do pods;
//! they are told apart by `job` and by the pods that a source selected.

use super::{Action, Graph, Signal, Source, SourceId, SourceName, Test, Tests, are_disjoint, exactly};
use crate::source::Position;
use crate::value::SourceSection;
use std::collections::BTreeSet;

/// The records of one signal that one part of the old configuration produced.
#[derive(Clone)]
pub(crate) struct Flow {
    pub(crate) id: String,
    pub(crate) at: Position,
    pub(crate) signal: Signal,
    /// If there are several, no other flow has them.
    pub(crate) names: Vec<SourceName>,
    /// The conditions that its records meet, if other flows may have the same name.
    pub(crate) mark: Option<Tests>,
    /// Its scrape jobs that can have rules.
    pub(crate) jobs: Vec<SourceId>,
    /// The destinations that it led to.
    pub(crate) to: BTreeSet<Position>,
}

impl Flow {
    pub(crate) fn new(part: SourceSection<'_>, signal: Signal, name: SourceName, to: BTreeSet<Position>) -> Flow {
        Flow { id: part.id.to_owned(), at: part.at, signal, names: vec![name], mark: None, jobs: Vec::new(), to }
    }

    pub(crate) fn is_from(&self, name: &SourceName) -> bool {
        self.names == std::slice::from_ref(name)
    }

    /// Returns whether no record can belong to both.
    pub(crate) fn is_apart(&self, other: &Flow) -> bool {
        match (&self.mark, &other.mark) {
            _ if self.names != other.names => true,
            (Some(one), Some(other)) => are_disjoint(one, other),
            // A monitor's job is unknown here, but it is the name of a service and so cannot contain a dot.
            (Some(mark), None) | (None, Some(mark)) => {
                matches!(&mark[..], [test] if test.field == "job" && test.regex.split('|').all(|job| job.contains('.')))
            }
            (None, None) => false,
        }
    }

    /// Returns the condition that a record has the source of one of these flows.
    pub(crate) fn source_test(flows: &[&Flow]) -> Test {
        let names: BTreeSet<String> = flows.iter().flat_map(|flow| &flow.names).map(SourceName::to_string).collect();
        Test::new("source", Vec::from_iter(names).join("|"))
    }

    /// Returns the condition on `job` that all series of these sources meet, if it is known.
    pub(crate) fn job_test<'s>(sources: impl IntoIterator<Item = &'s Source>) -> Option<Test> {
        let jobs: BTreeSet<String> = sources.into_iter().map(|it| it.job().map(exactly)).collect::<Option<_>>()?;
        (!jobs.is_empty()).then(|| Test::new("job", Vec::from_iter(jobs).join("|")))
    }
}

/// The place of a step that all records of some destinations passed, and no others.
#[derive(Clone)]
pub(crate) struct Branch {
    pub(crate) to: BTreeSet<Position>,
    /// The number of stages before it.
    pub(crate) stage: usize,
}

/// A filter on a branch.
#[derive(Clone)]
pub(crate) struct Filter {
    pub(crate) id: String,
    pub(crate) at: Position,
    pub(crate) signal: Signal,
    pub(crate) branch: Branch,
    pub(crate) kept: Kept,
}

/// The records that a filter lets pass.
#[derive(Clone)]
pub(crate) enum Kept {
    Matching(Test),
    /// This percentage of the traces.
    Traces(String),
}

impl Graph {
    /// Records an action on a branch. Returns false if a `where` cannot express it.
    pub(crate) fn add_filter(
        &mut self,
        part: SourceSection<'_>,
        signal: Signal,
        branch: &Branch,
        chosen: &[Test],
        action: &Action,
    ) -> bool {
        let kept = match (action, chosen) {
            (Action::Sample(share), []) if signal == Signal::Traces => Kept::Traces(share.replace('%', "")),
            // All conditions of a `where` must hold, so it can negate only a single one.
            (Action::Drop(own), _) => match &[chosen, own].concat()[..] {
                [test] if !["source", "sender_tenant", "trace_percent"].contains(&&*test.field) => {
                    Kept::Matching(test.clone().negated(!test.is_negated))
                }
                _ => return false,
            },
            _ => return false,
        };
        self.filters.push(Filter { id: part.id.to_owned(), at: part.at, signal, branch: branch.clone(), kept });
        true
    }

    /// Records the flow of the scrape jobs after the first `before` sources, and returns their mark.
    pub(crate) fn add_scrapes(
        &mut self,
        part: SourceSection<'_>,
        before: usize,
        to: BTreeSet<Position>,
    ) -> Option<Test> {
        let test = Flow::job_test(&self.sources.all()[before..]);
        let mark = test.clone().map(|test| vec![test]);
        self.flows.push(Flow { mark, ..Flow::new(part, Signal::Metrics, SourceName::Scrape, to) });
        test
    }
}
