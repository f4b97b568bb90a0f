//! Names the methods of a .NET assembly, which is a PE file.
//!
//! The BPF program identifies JIT-compiled code by the method's row in the metadata ([`metadata`]), and precompiled
//! code by its address, which [`ready_to_run`] turns into a row. So a method has the same name in all tiers. Addresses
//! are relative to the image's base.
//!
//! Limitation: assemblies in a single-file bundle or a composite image, and those loaded from memory, are not read.

mod metadata;
mod ready_to_run;
mod rows;

use super::names::into_reply;
use super::{Function, Layout, METHOD_ROWS, SECTION_BYTES_MAX, SEGMENTS_MAX, Segment, number};
use crate::arch::Architecture;
use metadata::Metadata;
use object::pe::{self, ImageNtHeaders32, ImageNtHeaders64};
use object::read::pe::{ImageNtHeaders, SectionTable};
use object::{FileKind, LittleEndian, ReadRef};
use ready_to_run::Methods;

/// The machine of a precompiled image for Linux is the usual one XOR this number.
const LINUX: u16 = 0x7b79;
/// The positions of two directories in the CLI header (ECMA-335, II.25.3.3).
const METADATA_AT: usize = 8;
const NATIVE_HEADER_AT: usize = 64;

struct Assembly<'d, R> {
    data: R,
    sections: SectionTable<'d>,
    cli_header: &'d [u8],
    /// The architecture of the precompiled code, if there is any.
    architecture: Option<&'static Architecture>,
}

pub(super) fn is_assembly<'d>(data: impl ReadRef<'d>) -> bool {
    data.read_bytes_at(0, 2) == Ok(b"MZ")
}

pub(super) fn layout<'d>(data: impl ReadRef<'d>) -> Result<Layout, String> {
    let assembly = Assembly::parse(data)?;
    let is_code = |section: &&pe::ImageSectionHeader| {
        section.characteristics.get(LittleEndian).contains(pe::IMAGE_SCN_MEM_EXECUTE)
    };
    let segment = |section: &pe::ImageSectionHeader| {
        let (offset, size) = section.pe_file_range();
        Segment { offset: offset.into(), size: size.into(), address: section.virtual_address.get(LittleEndian).into() }
    };

    let segments = assembly.sections.iter().filter(is_code).take(SEGMENTS_MAX).map(segment).collect();
    Ok(Layout { segments, rows: rows::rows(&assembly), ..Layout::default() })
}

/// Returns the methods at addresses of precompiled code, and in rows from [`METHOD_ROWS`] on.
pub(super) fn functions<'d>(data: impl ReadRef<'d>, addresses: &[u64]) -> Result<Vec<Function>, String> {
    let assembly = Assembly::parse(data)?;
    let metadata = assembly.directory(assembly.cli_header, METADATA_AT).and_then(Metadata::parse);
    let metadata = metadata.ok_or("the assembly's metadata is invalid")?;
    let has_code = addresses.iter().any(|address| *address < METHOD_ROWS);
    let precompiled = has_code.then(|| Methods::of(&assembly)).flatten();

    let function = |address: &u64| {
        let (range, row) = match address.checked_sub(METHOD_ROWS) {
            Some(row) => (*address..address.checked_add(1)?, row as usize),
            None => precompiled.as_ref()?.at(*address)?,
        };
        Some(Function::new(range.start, range.end, metadata.method_name(row)?))
    };
    Ok(into_reply(addresses.iter().filter_map(function)))
}

impl<'d, R: ReadRef<'d>> Assembly<'d, R> {
    fn parse(data: R) -> Result<Self, String> {
        let parsed = match FileKind::parse(data) {
            Ok(FileKind::Pe32) => Self::parse_as::<ImageNtHeaders32>(data),
            _ => Self::parse_as::<ImageNtHeaders64>(data),
        };
        parsed.ok_or_else(|| "a PE file, but not a .NET assembly".to_owned())
    }

    fn parse_as<Headers: ImageNtHeaders>(data: R) -> Option<Self> {
        let mut offset = pe::ImageDosHeader::parse(data).ok()?.nt_headers_offset().into();
        let (headers, directories) = Headers::parse(data, &mut offset).ok()?;
        let sections = headers.sections(data, offset).ok()?;
        let architecture = Architecture::of_pe(headers.file_header().machine.get(LittleEndian).0 ^ LINUX);

        let assembly = Assembly { data, sections, cli_header: &[], architecture };
        let (address, size) = directories.get(pe::IMAGE_DIRECTORY_ENTRY_COM_DESCRIPTOR)?.address_range();
        Some(Assembly { cli_header: assembly.bytes(address as usize, size as usize)?, ..assembly })
    }

    /// Returns up to `length` bytes at an address.
    fn bytes(&self, address: usize, length: usize) -> Option<&'d [u8]> {
        let (offset, left) = self.sections.pe_file_range_at(address.try_into().ok()?)?;
        self.data.read_bytes_at(offset.into(), SECTION_BYTES_MAX.min(left.into()).min(length as u64)).ok()
    }

    /// Returns the bytes whose address and size are stored at `at`.
    fn directory(&self, bytes: &[u8], at: usize) -> Option<&'d [u8]> {
        self.bytes(number::<4>(bytes, at)?, number::<4>(bytes, at + 4)?)
    }
}
