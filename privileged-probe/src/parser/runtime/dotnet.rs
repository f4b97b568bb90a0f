//! Describes CoreCLR for `struct dotnet`. The structures that the BPF program reads differ in only two offsets.

use super::super::{architecture, section};
use super::{Image, Runtime, narrow};
use ebpf_abi::Language;
use object::ReadRef;

pub(super) const DEBUGGER_TABLE: &str = "g_dacTable";

pub(super) fn describe<'d, R: ReadRef<'d>>(image: &Image<'_, 'd, R>) -> Option<Runtime> {
    let data = section(image.elf, ".data")?;
    let numbers = match number_in(after(data, "@(#)Version ")?)? {
        8 => [architecture(image.elf).ok()?.dotnet_8_module_name, 24],
        9 | 10 => {
            // These versions publish their offsets as JSON. A module's name is not listed, but precedes its path.
            let mut texts = [Some(data), section(image.elf, ".rodata")].into_iter().flatten();
            let contract = texts.find_map(|text| after(text, r#""baseline":"#))?;
            let offset = |class, field| number_in(after(after(contract, class)?, field)?);
            let path = offset(r#""Module":{"#, r#""Path":"#)?;
            [path.checked_sub(8)?, offset(r#""DynamicMethodDesc":{"#, r#""MethodName":"#)?]
        }
        _ => return None,
    };

    let addresses = narrow(&[image.address(DEBUGGER_TABLE)?])?;
    Some(Runtime { language: Language::DotNet, addresses, numbers: numbers.into() })
}

/// Returns what follows the first occurrence of `marker`.
fn after<'d>(bytes: &'d [u8], marker: &str) -> Option<&'d [u8]> {
    bytes.get(memchr::memmem::find(bytes, marker.as_bytes())? + marker.len()..)
}

/// Parses the decimal number at the beginning.
fn number_in(bytes: &[u8]) -> Option<u16> {
    str::from_utf8(bytes.split(|byte| !byte.is_ascii_digit()).next()?).ok()?.parse().ok()
}
