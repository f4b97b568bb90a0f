//! Describes CPython for `struct python`.

use super::{Image, Runtime, narrow};
use ebpf_abi::Language;
use object::ReadRef;

/// The columns are versions 3.8 to 3.15. Up to 3.12 the values are offsets. Since 3.13 `_PyRuntime` begins with a list
/// of offsets, and the values are positions in that list.
#[rustfmt::skip]
const FIELDS: [[u64; 8]; 16] = [
    [ 32,  32,  32,  40,  40,  40,  40,  40], // runtime_interpreters
    [  0,   0,   0,   0,   0,  64,  64,  64], // interpreter_next
    [  8,   8,   8,  16,  72,  72,  72,  72], // interpreter_threads
    [  8,   8,   8,   8,   8, 168, 192, 192], // thread_next
    [176, 176, 176, 152, 136, 192, 216, 240], // thread_id
    [ 24,  24,  24,   8,   0, 184, 208, 208], // thread_frame
    [  0,   0,  48,  56,  56,   0,   0,   0], // thread_cframe
    [ 32,  32,  32,  32,   0, 240, 264, 328], // frame_code
    [ 24,  24,  24,  48,   8, 232, 256, 320], // frame_previous
    [104, 104,  96,  56,  56, 248, 272, 336], // frame_instruction
    [  0,   0,   0,  68,  70, 264, 288, 352], // frame_mark
    [112, 112, 112, 128, 128, 296, 336, 400], // code_name
    [104, 104, 104, 112, 112, 280, 320, 384], // code_file
    [ 40,  40,  40,  72,  68, 312, 352, 416], // code_first_line
    [120, 120, 120, 136, 136, 304, 344, 408], // code_lines
    [  0,   0,   0, 184, 192, 344, 384, 448], // code_bytecode
];
const POSITION_OF_FREE_THREADED: u64 = 16;

pub(super) fn describe<'d, R: ReadRef<'d>>(image: &Image<'_, 'd, R>) -> Option<Runtime> {
    // `Py_Version` exists since 3.11. Older versions are identified by the functions that they introduced.
    let introduced = [(10, "PyGC_Enable"), (9, "PyFrame_GetBack"), (8, "PyConfig_Read")];
    let minor = match image.address("Py_Version") {
        Some(version) => image.number(version, 4) >> 16 & 0xff,
        None => introduced.into_iter().find(|(_, function)| image.has(function))?.0,
    };
    let runtime = u64::from(u32::try_from(image.address("_PyRuntime")?).ok()?);
    if !(8..=15).contains(&minor) || minor >= 13 && image.number(runtime + POSITION_OF_FREE_THREADED, 8) != 0 {
        return None;
    }
    let offsets = FIELDS.map(|field| match field[minor as usize - 8] {
        position @ 1.. if minor >= 13 => image.number(runtime + position, 8),
        offset => offset,
    });
    let text_data = if minor >= 12 { [40, 56] } else { [48, 72] };
    let code = if minor <= 9 { image.symbols.get("_PyEval_EvalFrameDefault")?.clone() } else { 0..0 };
    Some(Runtime {
        language: Language::Python,
        addresses: narrow(&[code.start, code.end, runtime, image.address("PyCode_Type")?])?,
        numbers: narrow(&[&[minor][..], &offsets, &text_data].concat())?,
    })
}
