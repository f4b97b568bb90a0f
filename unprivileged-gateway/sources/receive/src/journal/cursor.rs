//! Reads the parts of a journal's cursor, such as `s=SEQUENCE;i=NUMBER;b=BOOT;m=MONOTONIC;t=TIME;x=HASH`.
//!
//! The sequence and the number of an entry change when journald moves it from `/run` to `/var`. The other parts stay.

use super::export::Fields;
use std::cmp::Ordering;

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
    number(cursor, "t=")
}

/// Returns the time of the monotonic clock, in microseconds since the boot.
pub(super) fn monotonic_time(cursor: &str) -> Option<u64> {
    number(cursor, "m=")
}

/// Returns a cursor that has only a time, in microseconds.
pub(super) fn at_time(time: u64) -> String {
    format!("t={time:x}")
}

fn number(cursor: &str, prefix: &str) -> Option<u64> {
    u64::from_str_radix(part(cursor, prefix), 16).ok()
}

fn part<'a>(cursor: &'a str, prefix: &str) -> &'a str {
    cursor.split(';').find_map(|part| part.strip_prefix(prefix)).unwrap_or_default()
}

/// Where an entry at the beginning of journalctl's output lies, compared with the cursor that it was given.
#[derive(Debug, PartialEq)]
pub(super) enum Place {
    /// journalctl finds a moved entry by its time, which all lines share that journald has read at once. After a step
    /// of the clock it also prints whole earlier files.
    Before,
    Same,
    After,
}

pub(super) fn place(entry: &str, given: &str) -> Place {
    let is_equal = |prefix: &str| part(entry, prefix) == part(given, prefix);
    if is_equal("s=") {
        return match number(entry, "i=").cmp(&number(given, "i=")) {
            Ordering::Less => Place::Before,
            Ordering::Equal => Place::Same,
            Ordering::Greater => Place::After,
        };
    }
    if is_equal("b=") && monotonic_time(entry) < monotonic_time(given) {
        return Place::Before;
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

    #[test]
    fn an_earlier_entry_of_the_boot_is_before_the_cursor_whatever_its_time() {
        let given = "s=b;i=10;b=1;m=200;t=50;x=7";
        for (entry, expected) in [
            ("s=a;i=99;b=1;m=1ff;t=9000;x=1", Place::Before),
            ("s=b;i=f;b=1;m=200;t=9000;x=1", Place::Before),
            ("s=c;i=1;b=1;m=200;t=50;x=7", Place::Same),
            ("s=c;i=1;b=1;m=201;t=1;x=1", Place::After),
            ("s=b;i=11;b=1;m=200;t=1;x=1", Place::After),
        ] {
            assert_eq!(place(entry, given), expected, "{entry}");
        }
    }
}
