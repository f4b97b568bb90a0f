//! The places in the graph at which the old program chose a tenant. Of several on one way, the last one prevailed.

use super::Tests;
use crate::source::Position;
use crate::value::Text;
use std::collections::BTreeSet;

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum TenantValue {
    Name(Text),
    /// The value of a label, unless it is empty.
    Label(String),
    /// The value of structured metadata that was stored for this choice alone, and only under its conditions.
    Stored(String),
}

#[derive(Clone)]
pub(crate) struct Choice {
    pub(crate) id: String,
    pub(crate) at: Position,
    pub(crate) value: TenantValue,
    /// The conditions of the enclosing `match` stages.
    pub(crate) chosen: Tests,
    /// The conditions that select the lines of its pipeline in `process`, or why there are none.
    pub(crate) scope: Result<Tests, String>,
    /// The number of stages before it.
    pub(crate) stage: usize,
    /// The pairs of a source and a destination between which it lies.
    pub(crate) routes: Option<BTreeSet<(Position, Position)>>,
}

#[derive(Clone, Default)]
pub(crate) struct Tenants {
    pub(crate) choices: Vec<Choice>,
    /// The pairs of a source and a destination between which the sender's tenant is passed on.
    pub(crate) of_senders: BTreeSet<(Position, Position)>,
    /// Whether the `tenant` of a destination may read the sender's.
    pub(crate) reads_sender: bool,
    /// The number of names under which tenants are stored with the records.
    pub(crate) stored_names: usize,
}

impl Tenants {
    /// Sets the routes of the choices that have none yet.
    pub(crate) fn bind(&mut self, routes: &BTreeSet<(Position, Position)>) {
        for choice in &mut self.choices {
            choice.routes.get_or_insert_with(|| routes.clone());
        }
    }
}
