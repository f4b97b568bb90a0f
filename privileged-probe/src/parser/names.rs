//! Resolves addresses to functions. Without a symbol, it uses the function's start address from `.eh_frame`.
//!
//! The addresses are sorted, so the symbol table is read only once. If several symbols cover an address, the one that
//! starts last wins (a cold part inside a function), then global before weak before local, then the simpler name. A
//! stripped file has names only for its exports (15 % of python3.11), and other functions appear as `file+0xstart`.

use super::rows::{self, Slice};
use super::{ADDRESSES_MAX, Elf, Function, NAME_BYTES_MAX, SECTION_BYTES_MAX, eh_frame, go};
use gimli::{EhFrame, EhFrameHdr, LittleEndian as Little, UnwindSection};
use object::elf::{STB_GLOBAL, STB_WEAK, STT_FUNC, STT_GNU_IFUNC};
use object::read::elf::{Sym, SymbolTable};
use object::{LittleEndian, Object, ObjectSection, ReadRef};

/// The maximum total size of the names in one reply.
pub(crate) const NAMES_BYTES_MAX: usize = 4 << 20;
/// The maximum nesting depth of a mangled C++ name.
const DEMANGLE_DEPTH_MAX: u32 = 96;

/// The best symbol found so far for one address.
#[derive(Clone, Debug, Default)]
struct BestSymbol {
    start: u64,
    end: u64,
    rank: u8,
    name: Vec<u8>,
}

/// Returns the functions that contain `addresses`, deduplicated and sorted by start. Addresses outside any function are
/// skipped.
pub(super) fn functions<'d, R: ReadRef<'d>>(elf: &Elf<'d, R>, addresses: &[u64]) -> Result<Vec<Function>, String> {
    let mut wanted = addresses.to_vec();
    wanted.sort_unstable();
    wanted.dedup();
    wanted.truncate(ADDRESSES_MAX);

    let mut found = Vec::new();
    if let Some(lines) = go::Lines::of(elf) {
        wanted.retain(|address| lines.at(*address).map(|function| found.push(function)).is_none());
    }
    if !wanted.is_empty() {
        found.extend(from_symbols(elf, &wanted)?);
    }
    Ok(into_reply(found))
}

/// Sorts and deduplicates functions, and omits those that exceed [`NAMES_BYTES_MAX`].
pub(super) fn into_reply(functions: impl IntoIterator<Item = Function>) -> Vec<Function> {
    let mut bytes = 0;
    let fits = |function: &Function| {
        bytes += function.text_bytes();
        bytes <= NAMES_BYTES_MAX
    };

    let mut reply: Vec<Function> = functions.into_iter().take_while(fits).collect();
    reply.sort_by_key(|function| (function.start, function.end));
    reply.dedup();
    reply
}

fn from_symbols<'d, R: ReadRef<'d>>(elf: &Elf<'d, R>, wanted: &[u64]) -> Result<Vec<Function>, String> {
    let frames = indexed_ranges(elf, wanted).unwrap_or_else(|| all_ranges(elf));
    let mut best = vec![None; wanted.len()];
    for name in [".symtab", ".dynsym", ".strtab", ".dynstr"] {
        if elf.section_by_name(name).is_some_and(|s| s.size() > SECTION_BYTES_MAX) {
            return Err(format!("{name} is larger than {SECTION_BYTES_MAX} bytes"));
        }
    }
    consider(elf.elf_symbol_table(), wanted, &frames, &mut best);
    consider(elf.elf_dynamic_symbol_table(), wanted, &frames, &mut best);
    let embedded = mini_debug_info(elf).unwrap_or_default();
    if let Ok(embedded) = super::parse(&embedded[..]) {
        consider(embedded.elf_symbol_table(), wanted, &frames, &mut best);
    }

    let function = |(address, best): (&u64, Option<BestSymbol>)| match best {
        Some(best) => Some(Function::new(best.start, best.end, readable(&best.name))),
        None => around(&frames, *address).map(|(start, end)| Function::new(start, end, "")),
    };
    Ok(wanted.iter().zip(best).filter_map(function).collect())
}

/// Decompresses `.gnu_debugdata`, an ELF file with the symbols that Fedora and its derivatives strip. The parser's
/// memory limit bounds its size.
fn mini_debug_info<'d, R: ReadRef<'d>>(elf: &Elf<'d, R>) -> Option<Vec<u8>> {
    let mut compressed = elf.section_by_name(".gnu_debugdata")?.data().ok()?;
    let mut file = Vec::new();
    lzma_rs::xz_decompress(&mut compressed, &mut file).ok().map(|()| file)
}

/// Returns the ranges of the functions that contain the sorted addresses, or `None` if `.eh_frame` has no index.
fn indexed_ranges<'d, R: ReadRef<'d>>(elf: &Elf<'d, R>, wanted: &[u64]) -> Option<Vec<(u64, u64)>> {
    let index = elf.section_by_name(".eh_frame_hdr").filter(|index| index.size() <= SECTION_BYTES_MAX)?;
    let (bytes, bases) = eh_frame(elf).ok()??;
    let section = EhFrame::new(bytes, Little);
    let bases = bases.set_eh_frame_hdr(index.address());
    let index = EhFrameHdr::new(index.data().ok()?, Little).parse(&bases, 8).ok()?;
    let table = index.table()?;
    let function = |address: &u64| table.fde_for_address(&section, &bases, *address, EhFrame::cie_from_offset).ok();
    Some(wanted.iter().filter_map(function).map(|found| (found.initial_address(), found.end_address())).collect())
}

/// Returns the sorted ranges of all functions in `.eh_frame`.
fn all_ranges<'d, R: ReadRef<'d>>(elf: &Elf<'d, R>) -> Vec<(u64, u64)> {
    let Ok(Some((bytes, bases))) = eh_frame(elf) else { return Vec::new() };
    let section: EhFrame<Slice<'_>> = EhFrame::new(bytes, Little);
    let functions = rows::functions(&section, &bases).unwrap_or_default();
    functions.iter().map(|f| (f.initial_address(), f.initial_address() + f.len())).collect()
}

fn around(frames: &[(u64, u64)], address: u64) -> Option<(u64, u64)> {
    let at = frames.partition_point(|f| f.0 <= address).checked_sub(1)?;
    frames.get(at).copied().filter(|f| address < f.1)
}

fn consider<'d, R: ReadRef<'d>>(
    table: &SymbolTable<'d, object::elf::FileHeader64<LittleEndian>, R>,
    wanted: &[u64],
    frames: &[(u64, u64)],
    best: &mut [Option<BestSymbol>],
) {
    for symbol in table.iter() {
        let kind = symbol.st_type();
        let start = symbol.st_value(LittleEndian);
        if start == 0 || !(kind == STT_FUNC || kind == STT_GNU_IFUNC) || symbol.is_undefined(LittleEndian) {
            continue;
        }
        // Symbols in hand-written assembly often have no size, so use the end of the enclosing function.
        let end = match symbol.st_size(LittleEndian) {
            0 => around(frames, start).map_or(start + 1, |f| f.1),
            size => start.saturating_add(size),
        };
        let rank = match symbol.st_bind() {
            STB_GLOBAL => 2,
            STB_WEAK => 1,
            _ => 0,
        };
        let first = wanted.partition_point(|a| *a < start);
        let covered = wanted.iter().skip(first).take_while(|a| **a < end).count();
        if covered == 0 {
            continue;
        }
        let Ok(name) = table.symbol_name(LittleEndian, symbol) else { continue };
        // A debug file has `malloc@@GLIBC_2.2.5` where the library has `malloc`.
        let name = name.split(|byte| *byte == b'@').next().unwrap_or_default();
        if name.is_empty() {
            continue;
        }
        for slot in best.iter_mut().skip(first).take(covered) {
            if slot.as_ref().is_none_or(|old| better(start, rank, name, old)) {
                *slot = Some(BestSymbol { start, end, rank, name: name.to_vec() });
            }
        }
    }
}

fn better(start: u64, rank: u8, name: &[u8], old: &BestSymbol) -> bool {
    let underscores = |n: &[u8]| n.iter().take_while(|c| **c == b'_').count();
    let new_key = (start, rank, std::cmp::Reverse((underscores(name), name.len(), name)));
    let old_key = (old.start, old.rank, std::cmp::Reverse((underscores(&old.name), old.name.len(), &old.name[..])));
    new_key > old_key
}

/// Demangles a Rust or C++ name, omits its parameters, and truncates it to [`NAME_BYTES_MAX`].
pub(super) fn readable(raw: &[u8]) -> String {
    let raw = raw.get(..raw.len().min(NAME_BYTES_MAX)).unwrap_or_default();
    let text = String::from_utf8_lossy(raw);
    let long = demangled(&text).unwrap_or_else(|| text.into_owned());
    long[..long.floor_char_boundary(NAME_BYTES_MAX)].to_owned()
}

fn demangled(name: &str) -> Option<String> {
    use std::fmt::Write;
    if let Ok(rust) = rustc_demangle::try_demangle(name) {
        // The alternate format omits the hash.
        let mut out = BoundedString(String::new());
        let _ = write!(out, "{rust:#}");
        return Some(out.0);
    }
    if !name.starts_with("_Z") {
        return None;
    }
    let parse = cpp_demangle::ParseOptions::default().recursion_limit(DEMANGLE_DEPTH_MAX);
    let symbol = cpp_demangle::Symbol::new_with_options(name, &parse).ok()?;
    let show = cpp_demangle::DemangleOptions::new().no_params().no_return_type().recursion_limit(DEMANGLE_DEPTH_MAX);
    let mut out = BoundedString(String::new());
    match symbol.structured_demangle(&mut out, &show) {
        Ok(()) => Some(out.0),
        // The name is too long or nested too deeply, so fall back to the mangled name.
        Err(_) => None,
    }
}

/// A writer that fails after [`NAME_BYTES_MAX`] bytes, because a short mangled name can expand to gigabytes.
struct BoundedString(String);

impl std::fmt::Write for BoundedString {
    fn write_str(&mut self, s: &str) -> std::fmt::Result {
        let space = NAME_BYTES_MAX - self.0.len().min(NAME_BYTES_MAX);
        self.0.push_str(&s[..s.floor_char_boundary(space)]);
        if s.len() > space { Err(std::fmt::Error) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_readable_and_never_longer_than_their_limit() {
        assert_eq!(readable(b"_ZN4core3fmt5Write9write_fmt17h0123456789abcdefE"), "core::fmt::Write::write_fmt");
        assert_eq!(
            readable(b"_ZNSt6vectorIiSaIiEE9push_backERKi"),
            "std::vector<int, std::allocator<int> >::push_back"
        );
        assert_eq!(readable(b"main"), "main");
        assert_eq!(readable(b"\xff\xfe"), "\u{fffd}\u{fffd}");
        assert!(readable(&vec![b'a'; 100_000]).len() <= NAME_BYTES_MAX);
        // Substitutions double the length each time.
        let mut bomb = String::from("_Z1fI");
        for _ in 0..200 {
            bomb.push_str("St4pairIS_S_E");
        }
        bomb.push('E');
        assert!(readable(bomb.as_bytes()).len() <= NAME_BYTES_MAX);
    }

    #[test]
    fn the_innermost_then_the_global_then_the_simpler_symbol_wins() {
        let old = BestSymbol { start: 10, end: 30, rank: 2, name: b"__libc_write".to_vec() };
        assert!(better(11, 0, b"x", &old));
        assert!(!better(10, 1, b"write", &old));
        assert!(better(10, 2, b"write", &old));
        assert!(!better(10, 2, b"__libc_write", &old));
    }
}
