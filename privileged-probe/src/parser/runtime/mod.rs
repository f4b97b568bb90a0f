//! Recognises a language runtime by the symbols that its file defines, and describes its structures to the BPF program.
//!
//! Each runtime has a file here and a header in `ebpf/programs`, whose struct has the same fields in the same order.

mod dotnet;
mod hotspot;
mod php;
mod python;
mod ruby;
mod v8;

use super::{Elf, Runtime, section};
use object::elf::PT_LOAD;
use object::read::elf::{ProgramHeader, Sym};
use object::{LittleEndian, ReadRef};
use std::collections::BTreeMap;
use std::ops::Range;

/// The prefixes of the symbols that identify a runtime or describe its structures.
const SYMBOL_PREFIXES: [&str; 10] = [
    "_PyRuntime",
    "_PyEval_EvalFrameDefault",
    "Py",
    "gHotSpotVM",
    hotspot::STUBS,
    "v8dbg_",
    "execut",
    "zend_execute",
    "ruby_version",
    dotnet::DEBUGGER_TABLE,
];

/// The memory image of a file before relocation.
struct Image<'a, 'd, R: ReadRef<'d>> {
    elf: &'a Elf<'d, R>,
    /// The defined symbols that begin with one of [`SYMBOL_PREFIXES`].
    symbols: BTreeMap<&'d str, Range<u64>>,
}

/// Returns the language runtime in a file, if any. Fails if its version or build is not supported.
pub(super) fn recognise<'d, R: ReadRef<'d>>(elf: &Elf<'d, R>) -> Result<Option<Runtime>, String> {
    let image = Image::new(elf);
    let (runtime, supported) = if image.has("_PyRuntime") && image.has("_PyEval_EvalFrameDefault") {
        (python::describe(&image), "CPython 3.8 to 3.15 with the GIL")
    } else if image.has("gHotSpotVMStructs") {
        (hotspot::describe(&image), "HotSpot 8 to 25")
    } else if image.has("v8dbg_FirstNonstringType") {
        (v8::describe(&image), "V8 without pointer compression, as in node 18 to 26")
    } else if image.has("zend_execute") {
        (php::describe(&image), "PHP 8.0 to 8.5 without thread safety")
    } else if image.has("ruby_version") {
        (ruby::describe(&image), "CRuby 3.1 to 4.0")
    } else if image.has(dotnet::DEBUGGER_TABLE) {
        (dotnet::describe(&image), ".NET 8 to 10")
    } else {
        return Ok(None);
    };

    runtime.map(Some).ok_or_else(|| format!("the probe supports only {supported}"))
}

impl<'a, 'd, R: ReadRef<'d>> Image<'a, 'd, R> {
    fn new(elf: &'a Elf<'d, R>) -> Self {
        let mut image = Image { elf, symbols: BTreeMap::new() };

        let tables = [(elf.elf_dynamic_symbol_table(), ".dynstr"), (elf.elf_symbol_table(), ".strtab")];
        for (table, string_section) in tables {
            let strings = section(elf, string_section).unwrap_or_default();
            for symbol in table.iter().filter(|symbol| !symbol.is_undefined(LittleEndian)) {
                let name = strings.get(symbol.st_name(LittleEndian) as usize..).unwrap_or_default();
                if SYMBOL_PREFIXES.iter().any(|prefix| name.starts_with(prefix.as_bytes()))
                    && let Some(name) = c_string(name)
                {
                    let start = symbol.st_value(LittleEndian);
                    image.symbols.insert(name, start..start.saturating_add(symbol.st_size(LittleEndian)));
                }
            }
        }
        image
    }

    fn has(&self, symbol: &str) -> bool {
        self.symbols.contains_key(symbol)
    }

    fn address(&self, symbol: &str) -> Option<u64> {
        self.symbols.get(symbol).map(|range| range.start)
    }

    /// Returns up to `length` bytes at `address`, or an empty slice for `.bss`.
    fn bytes(&self, address: u64, length: u64) -> &'d [u8] {
        let mut loaded = self.elf.elf_program_headers().iter().filter(|header| header.p_type(LittleEndian) == PT_LOAD);
        let found = loaded.find_map(|header| {
            let offset = address.checked_sub(header.p_vaddr(LittleEndian))?;
            let remaining = header.p_filesz(LittleEndian).saturating_sub(offset);
            if remaining == 0 {
                return None;
            }

            let file_offset = header.p_offset(LittleEndian).checked_add(offset)?;
            self.elf.data().read_bytes_at(file_offset, length.min(remaining)).ok()
        });
        found.unwrap_or_default()
    }

    /// Reads a little-endian integer of `length` bytes at `address`.
    fn number(&self, address: u64, length: u64) -> u64 {
        self.bytes(address, length).iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte))
    }
}

fn c_string(bytes: &[u8]) -> Option<&str> {
    std::ffi::CStr::from_bytes_until_nul(bytes).ok()?.to_str().ok()
}

/// Converts the values to a smaller integer type, or returns `None` if one does not fit.
fn narrow<T: TryFrom<u64>>(values: &[u64]) -> Option<Vec<T>> {
    values.iter().map(|value| T::try_from(*value).ok()).collect()
}
