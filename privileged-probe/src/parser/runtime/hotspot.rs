//! Describes HotSpot for `struct jvm`. The file contains the names in the JVM's tables of fields and types, but the
//! values are filled in only at startup.

use super::{Image, Runtime, c_string, narrow};
use ebpf_abi::Language;
use object::Object;
use object::ReadRef;
use std::collections::HashMap;

/// `Type.field` is an offset (an address for the first [`STATICS`]), and `Type` is a size. `?` marks a field that some
/// versions lack, and `|` separates the names of a renamed field.
const FIELDS: [&str; 40] = [
    "?CodeCache._heaps",
    "?CodeCache._heap",
    "Abstract_VM_Version._vm_major_version",
    "?GrowableArrayBase._len|GenericGrowableArray._len",
    "?GrowableArray<int>._data",
    "CodeHeap._memory",
    "CodeHeap._segmap",
    "CodeHeap._log2_segment_size",
    "VirtualSpace._low_boundary",
    "VirtualSpace._high_boundary",
    "HeapBlock",
    "CodeBlob._name",
    "CodeBlob._frame_size",
    "CodeBlob._frame_complete_offset",
    "?CodeBlob._code_begin",
    "?CodeBlob._code_offset",
    "?CodeBlob._data_offset",
    "?CodeBlob._mutable_data",
    "?CodeBlob._relocation_size",
    "nmethod._method|CompiledMethod._method",
    "nmethod._stub_offset",
    "nmethod._orig_pc_offset",
    "?nmethod._immutable_data",
    "?CompiledMethod._scopes_data_begin",
    "?nmethod._scopes_data_offset",
    "nmethod._scopes_pcs_offset",
    "?nmethod._dependencies_offset",
    "?nmethod._metadata_offset",
    "PcDesc",
    "PcDesc._pc_offset",
    "PcDesc._scope_decode_offset",
    "Method._constMethod",
    "ConstMethod._constants",
    "ConstMethod._name_index",
    "ConstantPool",
    "ConstantPool._pool_holder",
    "?ConstantPool._source_file_name_index",
    "Klass._name",
    "Symbol._length",
    "Symbol._body",
];
const STATICS: usize = 3;
/// `StubCodeDesc::_list`, which names the intrinsics. It is in no table, so a JVM without symbols lacks it.
pub(super) const STUBS: &str = "_ZN12StubCodeDesc5_listE";
const ENTRIES_MAX: usize = 8192;
const FIELD_ENTRY_BYTES: usize = 48;
const TYPE_ENTRY_BYTES: usize = 40;
/// The positions within a table entry of the offset or size, and of a static field's address.
const VALUE: u64 = 32;
const ADDRESS: u64 = 40;

/// The tables in which the JVM describes its own structures.
struct Tables<'a, 'i, 'd, R: ReadRef<'d>> {
    image: &'a Image<'i, 'd, R>,
    /// The values that the loader writes to some addresses.
    relocated: HashMap<u64, u64>,
}

impl<'d, R: ReadRef<'d>> Tables<'_, '_, 'd, R> {
    fn pointer_at(&self, at: u64) -> u64 {
        match self.relocated.get(&at) {
            Some(&to) if to != 0 => to,
            _ => self.image.number(at, 8),
        }
    }

    fn name_at(&self, at: u64) -> Option<&str> {
        match self.pointer_at(at) {
            0 => None,
            to => c_string(self.image.bytes(to, 256)),
        }
    }

    /// Returns the address of each entry by its name. An entry begins with this many names, which are joined by dots.
    fn read_table(&self, symbol: &str, entry_bytes: usize, names: u64) -> Option<HashMap<String, u64>> {
        let first = self.pointer_at(self.image.address(symbol)?);
        let mut entries = HashMap::new();
        for at in (first..u32::MAX.into()).step_by(entry_bytes).take(ENTRIES_MAX) {
            let parts: Option<Vec<&str>> = (0..names).map(|number| self.name_at(at + 8 * number)).collect();
            // The last entry has no name.
            let Some(parts) = parts else { break };
            entries.insert(parts.join("."), at);
        }
        Some(entries)
    }
}

pub(super) fn describe<'d, R: ReadRef<'d>>(image: &Image<'_, 'd, R>) -> Option<Runtime> {
    let relocated = image.elf.dynamic_relocations()?.map(|(at, relocation)| (at, relocation.addend() as u64)).collect();
    let tables = Tables { image, relocated };
    let mut entries = tables.read_table("gHotSpotVMStructs", FIELD_ENTRY_BYTES, 2)?;
    entries.extend(tables.read_table("gHotSpotVMTypes", TYPE_ENTRY_BYTES, 1)?);

    let mut cells = Vec::new();
    for (index, field) in FIELDS.iter().enumerate() {
        let is_optional = field.starts_with('?');
        match field.trim_start_matches('?').split('|').find_map(|name| entries.get(name)) {
            Some(entry) if index < STATICS => cells.push(entry + ADDRESS),
            Some(entry) => cells.push(entry + VALUE),
            None if is_optional => cells.push(0),
            None => return None,
        }
    }
    cells.push(image.address(STUBS).unwrap_or(0));
    Some(Runtime { language: Language::Java, addresses: narrow(&cells)?, numbers: Vec::new() })
}
