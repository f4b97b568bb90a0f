//! The vdso: code that the kernel maps into every process, and that no file holds.
//!
//! The probe copies its own into an anonymous file for a parser. Limitation: a 32-bit process has another one; its frames have no
//! table.
//!
//! Why unsafe: `/proc/self/mem` is closed to a process that may not be debugged, so the bytes are read where they are.

#![allow(unsafe_code)]

use nix::sys::memfd::{MFdFlags, memfd_create};
use std::fs::File;
use std::io::{self, Write};

/// Path under which `/proc/PID/maps` shows it.
pub(super) const PATH: &[u8] = b"[vdso]";
/// Largest vdso, bytes; today's have two pages.
const BYTES_MAX: u64 = 1 << 20;

/// A copy of our vdso as a file.
pub(super) fn copy() -> io::Result<File> {
    let maps = File::open("/proc/self/maps")?;
    let mapped = super::maps::executable(io::BufReader::new(maps))?;
    let ours = mapped.iter().find(|m| m.path == PATH).ok_or_else(|| io::Error::other("no vdso is mapped"))?;
    let len = ours.end - ours.start;
    if len > BYTES_MAX {
        return Err(io::Error::other("a vdso of absurd size"));
    }
    // SAFETY: the kernel has just reported that these bytes are mapped; the vdso is readable, never changes and is never unmapped by us. Its two ends
    // come from one line of the kernel.
    let bytes = unsafe { std::slice::from_raw_parts(ours.start as *const u8, len as usize) };
    let mut file = File::from(memfd_create(c"vdso", MFdFlags::MFD_CLOEXEC)?);
    file.write_all(bytes)?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use crate::parser::{ParseReply, ParseRequest, answer};

    #[test]
    fn the_vdso_is_an_elf_file_with_rows() {
        let mut bytes = Vec::new();
        let mut file = super::copy().expect("a vdso");
        std::io::Seek::rewind(&mut file).expect("rewound");
        std::io::Read::read_to_end(&mut file, &mut bytes).expect("read");
        let ParseReply::Layout(layout) = answer(&bytes[..], &ParseRequest::Layout) else { panic!("no layout") };
        assert!(!layout.rows.is_empty());
        assert_eq!(layout.segments.len(), 1);
    }
}
