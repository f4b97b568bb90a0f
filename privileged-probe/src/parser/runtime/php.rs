//! Describes PHP for `struct php`.

use super::super::section;
use super::{Image, Runtime, narrow};
use ebpf_abi::Language;
use object::ReadRef;

/// No symbol contains the version, so it is read from the text that follows this string.
const BEFORE_VERSION: &[u8] = b"X-Powered-By: PHP/";

pub(super) fn describe<'d, R: ReadRef<'d>>(image: &Image<'_, 'd, R>) -> Option<Runtime> {
    let constants = section(image.elf, ".rodata")?;
    let version = constants[memchr::memmem::find(constants, BEFORE_VERSION)? + BEFORE_VERSION.len()..].first_chunk()?;
    let (current_frame, function_file) = match version {
        b"8.0." | b"8.1." | b"8.3." => (488, 144),
        b"8.2." => (488, 152),
        b"8.4." => (488, 168),
        b"8.5." => (512, 168),
        _ => return None,
    };
    let code = image.symbols.get("execute_ex")?;
    let addresses = narrow(&[code.start, code.end, image.address("executor_globals")?.checked_add(current_frame)?])?;
    Some(Runtime { language: Language::Php, addresses, numbers: vec![function_file] })
}
