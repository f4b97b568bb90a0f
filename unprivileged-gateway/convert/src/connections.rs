//! Reports the connections between components for which there is no evidence.
//!
//! The differential test in `tests/real/connections` writes the table from its cases. Limitation: a connection is
//! verified with the settings of those cases, and not with every setting of its two components.

use crate::conversion::{Conversion, SourceSection};
use crate::report::ItemStatus;

/// Each line has the form `CARRIED: FROM -> TO`.
const VERIFIED: &str = include_str!("verified_connections.txt");

/// Whether a processor of this type passes every record on unchanged, so that its neighbours count as connected.
pub(crate) fn is_transparent(processor: &str) -> bool {
    matches!(processor, "batch" | "memory_limiter")
}

/// Reports a connection of `part` unless the table has it. `carried` is a signal, `targets` or `rules`.
pub(crate) fn check(conversion: &mut Conversion, part: SourceSection<'_>, carried: &str, from: &str, to: &str) {
    let connection = format!("{carried}: {from} -> {to}");
    if !VERIFIED.lines().any(|line| line == connection) {
        let what = format!("no test compares the {carried} that go from `{from}` to `{to}`");
        conversion.report.add(ItemStatus::Unverified, part.at, part.id, what, "");
    }
}
