//! Copies the vDSO, which the kernel maps into every process without a backing file.
//!
//! The probe copies its own vDSO into an anonymous file for a parser. 32-bit processes have a different vDSO, whose
//! frames get no unwind table.
//!
//! This module needs `unsafe` because a non-dumpable process cannot open `/proc/self/mem`, so the bytes are read
//! directly.

#![allow(unsafe_code)]

use nix::sys::memfd::{MFdFlags, memfd_create};
use std::fs::File;
use std::io::{self, Write};

/// The name of the vDSO in `/proc/PID/maps`.
pub(super) const PATH: &[u8] = b"[vdso]";
/// The maximum size of the vDSO. Current kernels use two pages.
const BYTES_MAX: u64 = 1 << 20;

/// Returns an anonymous file with a copy of this process's vDSO.
pub(super) fn copy() -> io::Result<File> {
    let maps = File::open("/proc/self/maps")?;
    let mapped = super::maps::executable(io::BufReader::new(maps))?;
    let ours = mapped.iter().find(|m| m.path == PATH).ok_or_else(|| io::Error::other("no vDSO is mapped"))?;
    let len = ours.end - ours.start;
    if len > BYTES_MAX {
        return Err(io::Error::other("the vDSO is larger than 1 MiB"));
    }
    // SAFETY: the kernel has just reported this range as one mapping. The vDSO is readable, never changes, and is never
    // unmapped by the probe.
    let bytes = unsafe { std::slice::from_raw_parts(ours.start as *const u8, len as usize) };
    let mut file = File::from(memfd_create(c"vdso", MFdFlags::MFD_CLOEXEC)?);
    file.write_all(bytes)?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use crate::parser::{ParseReply, ParseRequest, parse_file};

    #[test]
    fn the_vdso_is_an_elf_file_with_rows() {
        let mut bytes = Vec::new();
        let mut file = super::copy().expect("copy the vDSO");
        std::io::Seek::rewind(&mut file).expect("rewind the file");
        std::io::Read::read_to_end(&mut file, &mut bytes).expect("read the file");
        let ParseReply::Layout(layout) = parse_file(&bytes[..], &ParseRequest::Layout) else {
            panic!("expected a layout")
        };
        assert!(!layout.rows.is_empty());
        assert_eq!(layout.segments.len(), 1);
    }
}
