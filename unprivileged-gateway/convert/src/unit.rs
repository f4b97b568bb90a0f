//! Converts the durations and sizes of other programs to our syntax.

use model::foreign_quantity;
use model::quantity::{print_duration, print_size};
use std::time::Duration;

pub(crate) use model::foreign_quantity::size as bytes;

pub(crate) fn duration(text: &str) -> Option<String> {
    nanoseconds(text).map(print)
}

/// Writes a number of nanoseconds as our configuration does.
pub(crate) fn print(nanoseconds: u64) -> String {
    print_duration(Duration::from_nanos(nanoseconds))
}

pub(crate) fn nanoseconds(text: &str) -> Option<u64> {
    foreign_quantity::duration(text.trim())?.as_nanos().try_into().ok()
}

pub(crate) fn size(text: &str) -> Option<String> {
    bytes(text).map(print_size)
}
