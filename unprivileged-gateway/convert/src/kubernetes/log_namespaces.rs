//! Limits the logs of pods to the namespaces that the old sources named.
//!
//! A probe reads the logs of all pods of its node, so the others are dropped by the first stage of `process`.

use crate::conversion::{Conversion, SourceSection};
use crate::process::{Action, Test, exactly, put};
use crate::source::Position;
use crate::value::Body;
use std::collections::BTreeSet;

/// The namespaces of all sources of pod logs together.
#[derive(Default)]
pub(crate) struct LogNamespaces {
    names: BTreeSet<String>,
    /// The name and the position of the first source with a limit.
    first: Option<(String, Position)>,
    has_unlimited_source: bool,
}

impl LogNamespaces {
    /// Records a source. Without `names` it reads all namespaces.
    pub(crate) fn add(&mut self, source: SourceSection<'_>, names: Option<Vec<String>>) {
        match names {
            Some(names) => {
                self.names.extend(names);
                self.first.get_or_insert_with(|| (source.id.to_owned(), source.at));
            }
            None => self.has_unlimited_source = true,
        }
    }
}

/// Writes the stage. Call it after all sources and before any other stage, which might change the label.
pub(crate) fn write(conversion: &mut Conversion) {
    let LogNamespaces { names, first, has_unlimited_source } = std::mem::take(&mut conversion.log_namespaces);
    let Some((id, at)) = first else { return };
    let part = SourceSection { id: &id, at, body: &Body::default() };
    if has_unlimited_source {
        return conversion.changed(part, "its `namespaces` has no effect, because another source reads all pods", "");
    }
    let names: Vec<String> = names.iter().map(|name| exactly(name)).collect();
    let others = Action::Drop(vec![Test::new("namespace", names.join("|")).negated(true)]);
    let of_pods = crate::log_sources::of_pods(conversion);
    put(conversion, part, "other-namespaces", "logs", &of_pods, &others);
}

pub(super) fn not_limited(conversion: &mut Conversion, part: SourceSection<'_>) {
    let fix = "drop the other pods' records by `namespace` in `process`";
    conversion.lost(
        part,
        part.at,
        "it was limited to some namespaces, but now pods of all namespaces are included",
        fix,
    );
}
