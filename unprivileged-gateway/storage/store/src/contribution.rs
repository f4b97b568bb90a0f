//! Carries what the stages have derived from a frame to [`crate::derived`], which stores it with that frame.

use metrics::derived::Measurements;
use metrics::sum::Part;
use std::sync::Arc;

#[derive(Default)]
pub(crate) struct Contribution<'a> {
    /// The values for each stage `metric`: first those that the source has measured, then those of the append.
    pub(crate) measured: [&'a [(Arc<str>, Measurements)]; 2],
    /// The samples for the stages `sum`.
    pub(crate) summed: Vec<Part>,
}
