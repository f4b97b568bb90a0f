//! Parses one executable into unwind rows, or into names for addresses.
//!
//! This code runs in a separate unprivileged process ([`crate::parser_sandbox`]), which a malicious file may crash. Its
//! only output is a [`wire`] reply, which the probe validates. `object` parses ELF and `gimli` parses `.eh_frame`
//! ([`rows`]). Names come from `.symtab` and `.dynsym`; without a symbol, the function's start in `.eh_frame` is used
//! ([`names`]). Go programs ([`go`]) and .NET assemblies ([`dotnet`]) have tables of their own. Files are read with
//! `pread` and never mapped, because their owner may truncate them at any time. DWARF line tables are not supported.

mod dotnet;
mod go;
pub(crate) mod names;
mod perf_map;
pub(crate) mod rows;
mod runtime;
pub mod wire;

use crate::arch::{self, Architecture};
use ebpf_abi::page::COPY_BYTES;
use gimli::BaseAddresses;
use object::elf;
use object::read::elf::{ElfFile64, ProgramHeader};
use object::{LittleEndian, Object, ObjectSection, ReadRef};
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::FileExt;
pub use wire::{Function, Layout, ParseReply, Runtime, Segment, SourceLine};

/// The maximum size of an executable. Only the required parts are read.
pub const FILE_BYTES_MAX: u64 = 16 << 30;
const SECTION_BYTES_MAX: u64 = 256 << 20;
/// The maximum number of rows per file. The largest file measured, a compiler's LLVM library, has 1.23 million.
pub const ROWS_PER_FILE_MAX: usize = 3 << 19;
pub const SEGMENTS_MAX: usize = 64;
pub const ADDRESSES_MAX: usize = 4096;
/// The maximum number of pages in one request.
pub const PAGES_MAX: usize = 256;
/// The maximum number of source lines for one address. Functions that are inlined more deeply count as their caller.
pub const INLINED_MAX: usize = 32;
/// In a request for names, this number plus N stands for the method in row N of a .NET assembly's metadata. Real
/// addresses are smaller.
pub const METHOD_ROWS: u64 = 1 << 32;
/// The maximum length of a function name in a reply.
pub const NAME_BYTES_MAX: usize = 4096;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ParseRequest {
    /// Requests the segments, build ID and unwind rows.
    Layout,
    /// Requests the functions that contain these sorted ELF virtual addresses, of which there are at most
    /// [`ADDRESSES_MAX`].
    Names(Vec<u64>),
    /// Requests the functions that contain these sorted run-time addresses from a `/tmp/perf-PID.map`.
    PerfMap(Vec<u64>),
    /// Requests [`COPY_BYTES`] of any file at each of these offsets, of which there are at most [`PAGES_MAX`].
    Pages(Vec<u64>),
}

/// Handles a request for a file's bytes. Malicious input may terminate the process, but never causes an out-of-bounds
/// read.
pub fn parse_file<'d, R: ReadRef<'d>>(data: R, request: &ParseRequest) -> ParseReply {
    let got = match request {
        ParseRequest::Layout if dotnet::is_assembly(data) => dotnet::layout(data).map(ParseReply::Layout),
        ParseRequest::Names(addresses) if dotnet::is_assembly(data) => {
            dotnet::functions(data, addresses).map(ParseReply::Names)
        }
        ParseRequest::Layout => parse(data).and_then(|elf| layout(&elf)).map(ParseReply::Layout),
        ParseRequest::Names(addresses) => {
            parse(data).and_then(|elf| names::functions(&elf, addresses)).map(ParseReply::Names)
        }
        ParseRequest::PerfMap(addresses) => perf_map::functions(data, addresses).map(ParseReply::Names),
        ParseRequest::Pages(offsets) => {
            offsets.iter().take(PAGES_MAX).map(|at| page(data, *at)).collect::<Result<_, _>>().map(ParseReply::Pages)
        }
    };
    got.unwrap_or_else(ParseReply::Rejected)
}

/// Returns the bytes at an offset. Those beyond the end of the file are zero, as in a mapping.
fn page<'d, R: ReadRef<'d>>(data: R, offset: u64) -> Result<Vec<u8>, String> {
    let left = data.len().unwrap_or(0).saturating_sub(offset).min(COPY_BYTES as u64);
    let mut bytes = data.read_bytes_at(offset, left).map_err(|()| format!("cannot read at offset {offset}"))?.to_vec();
    bytes.resize(COPY_BYTES, 0);
    Ok(bytes)
}

type Elf<'d, R> = ElfFile64<'d, LittleEndian, R>;

fn parse<'d, R: ReadRef<'d>>(data: R) -> Result<Elf<'d, R>, String> {
    Elf::parse(data).map_err(|e| format!("not a 64-bit little-endian ELF file: {e}"))
}

fn architecture<'d, R: ReadRef<'d>>(elf: &Elf<'d, R>) -> Result<&'static Architecture, String> {
    let machine = elf.elf_header().e_machine.get(LittleEndian);
    Architecture::of_elf(machine).ok_or_else(|| format!("not an executable for {}", arch::NAMES))
}

/// Returns the contents of a section, unless it is missing or too large.
fn section<'d, R: ReadRef<'d>>(elf: &Elf<'d, R>, name: &str) -> Option<&'d [u8]> {
    elf.section_by_name(name).filter(|section| section.size() <= SECTION_BYTES_MAX)?.data().ok()
}

/// Reads a little-endian number of `N` bytes, which are at most eight.
fn number<const N: usize>(bytes: &[u8], at: usize) -> Option<usize> {
    let bytes: &[u8; N] = bytes.get(at..)?.first_chunk()?;
    Some(bytes.iter().rev().fold(0, |number, byte| number << 8 | usize::from(*byte)))
}

fn layout<'d, R: ReadRef<'d>>(elf: &Elf<'d, R>) -> Result<Layout, String> {
    let architecture = architecture(elf)?;
    let mut segments = Vec::new();
    for header in elf.elf_program_headers() {
        // Adjacent segments may share a page (lld's layout), so only the executable one counts.
        if header.p_type(LittleEndian) == elf::PT_LOAD && header.p_flags(LittleEndian).contains(elf::PF_X) {
            segments.push(Segment {
                offset: header.p_offset(LittleEndian),
                size: header.p_filesz(LittleEndian),
                address: header.p_vaddr(LittleEndian),
            });
        }
    }
    if segments.len() > SEGMENTS_MAX {
        return Err(format!("the file has {} executable segments; the maximum is {SEGMENTS_MAX}", segments.len()));
    }
    if segments.iter().any(|s| s.address.checked_add(s.size).is_none_or(|end| end > u64::from(u32::MAX))) {
        return Err("the file has code at addresses above 4 GiB".into());
    }
    let build_id = elf.build_id().ok().flatten().unwrap_or_default();
    let build_id = build_id.get(..build_id.len().min(wire::BUILD_ID_BYTES_MAX)).unwrap_or_default().to_vec();
    let rows = match eh_frame(elf)? {
        Some((bytes, bases)) => rows::rows(bytes, &bases, architecture),
        None => Some(Vec::new()),
    };
    let rows = match go::Table::read_whole(elf) {
        Some(table) => rows.and_then(|rows| go::merged_rows(&rows, &table, architecture)),
        None => rows,
    };
    let (runtime, unsupported) =
        runtime::recognise(elf).map_or_else(|why| (None, why), |runtime| (runtime, String::new()));
    Ok(Layout {
        segments,
        build_id,
        runtime,
        unsupported,
        too_many_rows: rows.is_none(),
        rows: rows.unwrap_or_default(),
    })
}

/// Returns the `.eh_frame` section, if there is one, and the base addresses that it refers to.
fn eh_frame<'d, R: ReadRef<'d>>(elf: &Elf<'d, R>) -> Result<Option<(&'d [u8], BaseAddresses)>, String> {
    let Some(section) = elf.section_by_name(".eh_frame") else { return Ok(None) };
    if section.size() > SECTION_BYTES_MAX {
        return Err(format!(".eh_frame has {} bytes; the maximum is {SECTION_BYTES_MAX}", section.size()));
    }
    let bytes = section.data().map_err(|e| format!("cannot read .eh_frame: {e}"))?;
    let mut bases = BaseAddresses::default().set_eh_frame(section.address());
    if let Some(text) = elf.section_by_name(".text") {
        bases = bases.set_text(text.address());
    }
    if let Some(got) = elf.section_by_name(".got") {
        bases = bases.set_got(got.address());
    }
    Ok(Some((bytes, bases)))
}

/// Reads a file with `pread`, because the descriptor's file offset may be shared with other processes.
#[derive(Debug)]
pub(crate) struct PreadFile {
    file: File,
    at: u64,
    len: u64,
}

impl PreadFile {
    /// Fails if the file is not regular or is too large.
    pub(crate) fn new(file: File) -> io::Result<PreadFile> {
        let meta = file.metadata()?;
        if !meta.is_file() || meta.len() > FILE_BYTES_MAX {
            return Err(io::Error::other("not a regular file, or larger than 16 GiB"));
        }
        Ok(PreadFile { file, at: 0, len: meta.len() })
    }
}

impl Read for PreadFile {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let n = self.file.read_at(buf, self.at)?;
        self.at += n as u64;
        Ok(n)
    }
}

impl Seek for PreadFile {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let at = match to {
            SeekFrom::Start(at) => Some(at),
            SeekFrom::End(by) => self.len.checked_add_signed(by),
            SeekFrom::Current(by) => self.at.checked_add_signed(by),
        };
        self.at = at.ok_or(io::ErrorKind::InvalidInput)?;
        Ok(self.at)
    }
}

#[cfg(test)]
mod tests;
