//! Reads function names from a `/tmp/perf-PID.map`. Each line holds a hexadecimal start and size, and a name. Runtimes
//! reuse addresses, so the last line that covers an address wins.

use super::Function;
use super::names::{into_reply, readable};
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

    let function = |(&start, name): (&u64, Option<&[u8]>)| {
        let name = readable(name?);
        Some(Function::new(start, start + 1, dotnet_method(&name).unwrap_or(name)))
    };
    Ok(into_reply(addresses.iter().zip(names).filter_map(function)))
}

/// Shortens `instance void [App] Shop.Cart::Add(int32)[OptimizedTier1]` to `Shop.Cart.Add`, which is the
/// name that the method gets from its assembly. It is the same in all tiers of the compiler.
fn dotnet_method(name: &str) -> Option<String> {
    let (with_type, method) = name.strip_suffix(']')?.rsplit_once(")[")?.0.split_once("::")?;
    let class = with_type.rsplit_once("] ")?.1.split('[').next()?;
    Some(format!("{class}.{}", method.split(['(', '[']).next()?))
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

    #[test]
    fn a_dotnet_method_has_one_name_in_all_tiers() {
        for (written, name) in [
            ("void [W] Cart::Total()[OptimizedTier1]", Some("Cart.Total")),
            ("void [W] Cart::Total()[QuickJitted]", Some("Cart.Total")),
            ("instance class [S]S.Task`1<!0> [W] A.B`1+C[S.__Canon]::.ctor(int32[])[PreJIT]", Some("A.B`1+C..ctor")),
            ("LazyCompile:~total /app/cart.js:3", None),
            ("std::vector<int>::operator[]", None),
        ] {
            assert_eq!(dotnet_method(written).as_deref(), name);
        }
    }
}
