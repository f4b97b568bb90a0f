//! Writes a small x86-64 executable, which is the same on every machine. Addresses equal the offsets in the file.

use ebpf_abi::RuleKind;

pub(super) const BUILD_ID: &[u8] = b"12345678";
pub(super) const TEXT: u64 = 0x1000;
pub(super) const TEXT_BYTES: u64 = FUNCTIONS.len() as u64 * FUNCTION_BYTES;
const FUNCTION_BYTES: u64 = 32;

pub(super) struct Function {
    /// The name is empty if the function has no symbol.
    pub(super) symbol: &'static str,
    /// DWARF call frame instructions.
    instructions: &'static [u8],
    pub(super) last_rule: RuleKind,
}

pub(super) const FUNCTIONS: [Function; 5] = [
    // The return address is undefined.
    Function { symbol: "_start", instructions: &[0x07, 16], last_rule: RuleKind::End },
    // push rbp; mov rbp, rsp
    Function { symbol: "main", instructions: &[0x41, 0x0e, 16, 0x86, 2, 0x43, 0x0d, 6], last_rule: RuleKind::Offset },
    // sub rsp, 40
    Function { symbol: "", instructions: &[0x44, 0x0e, 48], last_rule: RuleKind::Offset },
    // The frame address is rsp + 8 + (((rip & 15) >= 11) << 3).
    Function {
        symbol: "",
        instructions: &[0x0f, 11, 0x77, 8, 0x80, 0, 0x3f, 0x1a, 0x3b, 0x2a, 0x33, 0x24, 0x22],
        last_rule: RuleKind::Plt,
    },
    Function { symbol: "__restore_rt", instructions: &[], last_rule: RuleKind::Signal },
];

pub(super) fn address(function: usize) -> u64 {
    TEXT + function as u64 * FUNCTION_BYTES
}

/// Encodes little-endian fields, each given by its size and its value.
fn fields(fields: &[(usize, u64)]) -> Vec<u8> {
    fields.iter().flat_map(|(size, value)| value.to_le_bytes().into_iter().take(*size)).collect()
}

/// Appends a name to a string table, and returns its offset.
fn intern(strings: &mut Vec<u8>, name: &str) -> u64 {
    let offset = strings.len() as u64;
    strings.extend(name.bytes().chain([0]));
    offset
}

/// Returns a common entry (CIE) and a frame description (FDE) for each function.
fn eh_frame() -> Vec<u8> {
    let entry = |parts: &[&[u8]]| [fields(&[(4, parts.concat().len() as u64)]), parts.concat()].concat();
    let mut section = Vec::new();
    for (index, function) in FUNCTIONS.iter().enumerate() {
        let augmentation: &[u8] = if function.last_rule == RuleKind::Signal { b"zRS\0" } else { b"zR\0" };
        // Addresses have four bytes. At a function's start, rsp points to the return address.
        let common = entry(&[&[0, 0, 0, 0, 1], augmentation, &[1, 0x78, 16, 1, 0x03], &[0x0c, 7, 8, 0x90, 1]]);
        let range = fields(&[(4, common.len() as u64 + 4), (4, address(index)), (4, FUNCTION_BYTES), (1, 0)]);
        section.extend(common);
        section.extend(entry(&[&range, function.instructions]));
    }
    section
}

fn symbols(strings: &mut Vec<u8>) -> Vec<u8> {
    const GLOBAL_FUNCTION: u64 = 0x12;
    let mut section = vec![0; 24];
    for (index, function) in FUNCTIONS.iter().enumerate().filter(|(_, function)| !function.symbol.is_empty()) {
        let name = intern(strings, function.symbol);
        section.extend(fields(&[(4, name), (2, GLOBAL_FUNCTION), (2, 1), (8, address(index)), (8, FUNCTION_BYTES)]));
    }
    section
}

pub(super) fn executable() -> Vec<u8> {
    const PROGBITS: u64 = 1;
    const SYMTAB: u64 = 2;
    const STRTAB: u64 = 3;
    const NOTE: u64 = 7;
    const X86_64: u64 = 62;

    let mut strings = vec![0];
    let note = [&fields(&[(4, 4), (4, BUILD_ID.len() as u64), (4, 3)])[..], b"GNU\0", BUILD_ID].concat();
    let sections = [
        (intern(&mut strings, ".text"), PROGBITS, vec![0x90; TEXT_BYTES as usize]),
        (intern(&mut strings, ".eh_frame"), PROGBITS, eh_frame()),
        (intern(&mut strings, ".note.gnu.build-id"), NOTE, note),
        (intern(&mut strings, ".symtab"), SYMTAB, symbols(&mut strings)),
        (intern(&mut strings, ".strtab"), STRTAB, strings),
    ];
    let last_section = sections.len() as u64;

    let mut file = vec![0; TEXT as usize];
    let mut section_headers = vec![0; 64];
    for (name, kind, content) in sections {
        let offset = file.len() as u64;
        section_headers.extend(fields(&[(4, name), (4, kind), (8, 0), (8, offset), (8, offset)]));
        section_headers.extend(fields(&[(8, content.len() as u64), (4, last_section), (4, 1), (8, 4), (8, 0)]));
        file.extend(content);
        file.resize(file.len().next_multiple_of(8), 0);
    }

    let mut header = b"\x7fELF\x02\x01\x01\0\0\0\0\0\0\0\0\0".to_vec();
    header.extend(fields(&[(2, 3), (2, X86_64), (4, 1), (8, TEXT), (8, 64), (8, file.len() as u64), (4, 0)]));
    header.extend(fields(&[(2, 64), (2, 56), (2, 2), (2, 64), (2, last_section + 1), (2, last_section)]));
    // The first segment is only readable, and the second one is also executable.
    for (flags, start, size) in [(4, 0, TEXT), (5, TEXT, TEXT_BYTES)] {
        header.extend(fields(&[(4, 1), (4, flags), (8, start), (8, start), (8, start), (8, size), (8, size), (8, 1)]));
    }

    file[..header.len()].copy_from_slice(&header);
    file.extend(section_headers);
    file
}
