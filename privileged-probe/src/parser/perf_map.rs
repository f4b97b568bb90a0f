//! Reads function names from a `/tmp/perf-PID.map`. Each line holds a hexadecimal start and size, and a name. Runtimes
//! reuse addresses, so the last line that covers an address wins.

use super::Function;
use super::names::{NAMES_BYTES_MAX, readable};
use object::ReadRef;

const BYTES_MAX: u64 = 64 << 20;

/// `addresses` must be sorted. Each result covers only its address, since a later line may cover another part of the
/// function.
pub(super) fn functions<'d>(data: impl ReadRef<'d>, addresses: &[u64]) -> Result<Vec<Function>, String> {
    let length = data.len().ok().filter(|length| *length <= BYTES_MAX).ok_or("the perf map is larger than 64 MiB")?;
    let text = data.read_bytes_at(0, length).map_err(|()| "cannot read the perf map")?;
    let mut names = vec![None; addresses.len()];
    for (start, end, name) in text.split_inclusive(|byte| *byte == b'\n').filter_map(entry) {
        let [from, to] = [start, end].map(|bound| addresses.partition_point(|address| *address < bound));
        names[from..to].fill(Some(name));
    }
    let found = addresses
        .iter()
        .zip(names)
        .filter_map(|(&start, name)| Some(Function { name: readable(name?), start, end: start + 1 }));
    let mut bytes = 0;
    Ok(found
        .take_while(|function| {
            bytes += function.name.len();
            bytes <= NAMES_BYTES_MAX
        })
        .collect())
}

/// Parses one line. A line without a newline is skipped, because it is still being written.
fn entry(line: &[u8]) -> Option<(u64, u64, &[u8])> {
    let mut fields = line.strip_suffix(b"\n")?.trim_ascii().splitn(3, |byte| *byte == b' ');
    let mut hex = || u64::from_str_radix(str::from_utf8(fields.next()?).ok()?.trim_start_matches("0x"), 16).ok();
    let start = hex()?;
    let size = hex()?;
    Some((start, start.checked_add(size)?, fields.next()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_lines_win_and_invalid_ones_are_skipped() {
        let map = b"1000 100 old\ngarbage\n0x1080 0x10 void [App] App.Work::Run()\r\nffffffffffffffff 9 wraps\n\
            2000 10 unfini";
        let found = functions(&map[..], &[0xfff, 0x1000, 0x1085, 0x1100, 0x2000, u64::MAX]).unwrap();
        let names: Vec<_> = found.iter().map(|function| (function.start, function.name.as_str())).collect();
        assert_eq!(names, [(0x1000, "old"), (0x1085, "void [App] App.Work::Run()")]);
    }
}
