//! Reads the parts of a journal's cursor, such as `s=SEQUENCE;i=NUMBER;b=BOOT;m=MONOTONIC;t=TIME;x=HASH`.
//!
//! The sequence and the number of an entry change when journald moves it from `/run` to `/var`. The other parts stay.

use super::export::Fields;

/// Returns the cursor of an entry, which is empty if it has none.
pub(super) fn of(fields: &Fields) -> &str {
    fields.get("__CURSOR").and_then(|cursor| str::from_utf8(cursor).ok()).unwrap_or_default()
}

/// Returns the ID of the boot in which the entry was written.
pub(super) fn boot(cursor: &str) -> &str {
    part(cursor, "b=")
}

/// Returns the time of the wall clock, in microseconds.
pub(super) fn time(cursor: &str) -> Option<u64> {
    u64::from_str_radix(part(cursor, "t="), 16).ok()
}

/// Returns the time of the monotonic clock, in microseconds since the boot.
pub(super) fn monotonic_time(cursor: &str) -> Option<u64> {
    u64::from_str_radix(part(cursor, "m="), 16).ok()
}

/// Returns a cursor that has only a time, in microseconds.
pub(super) fn at_time(time: u64) -> String {
    format!("t={time:x}")
}

fn part<'a>(cursor: &'a str, prefix: &str) -> &'a str {
    cursor.split(';').find_map(|part| part.strip_prefix(prefix)).unwrap_or_default()
}

/// Where an entry at the beginning of journalctl's output lies, compared with the cursor that it was given.
#[derive(Debug, PartialEq)]
pub(super) enum Place {
    /// journald gives one time to all lines that it reads at once, and journalctl finds a moved entry by that time.
    Before,
    Same,
    After,
}

pub(super) fn place(entry: &str, given: &str) -> Place {
    let is_equal = |prefix: &str| part(entry, prefix) == part(given, prefix);
    if is_equal("s=") {
        return if is_equal("i=") { Place::Same } else { Place::After };
    }
    if !is_equal("m=") || !is_equal("t=") {
        return Place::After;
    }
    if is_equal("x=") { Place::Same } else { Place::Before }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_recognised_after_it_has_moved_to_another_file() {
        let given = "s=1;i=7;b=b;m=50;t=90;x=aa";
        for (entry, expected) in [
            (given, Place::Same),
            ("s=1;i=8;b=b;m=50;t=90;x=aa", Place::After),
            ("s=2;i=30;b=b;m=50;t=90;x=99", Place::Before),
            ("s=2;i=31;b=b;m=50;t=90;x=aa", Place::Same),
            ("s=2;i=32;b=b;m=51;t=91;x=aa", Place::After),
        ] {
            assert_eq!(place(entry, given), expected, "{entry}");
        }
    }
}
