//! Encodes a parser's reply to the probe. A reply is little-endian and holds the magic "BKP1", a kind, and
//! length-prefixed fields.
//!
//! The probe applies its own limits and checks that rows and functions are ascending; any violation discards the reply.
//! A compromised parser can only cause wrong names and stacks for its own file.

use super::{ADDRESSES_MAX, INLINED_MAX, NAME_BYTES_MAX, PAGES_MAX, ROWS_PER_FILE_MAX, SEGMENTS_MAX};
use ebpf_abi::page::COPY_BYTES;
use ebpf_abi::table::RUNTIME_WORDS;
use ebpf_abi::{Language, UnwindRow};
use thiserror::Error;

const MAGIC: [u8; 4] = *b"BKP1";
/// The maximum length of a build ID. GNU build IDs have 20 bytes.
pub(crate) const BUILD_ID_BYTES_MAX: usize = 64;
/// The maximum length of an error message in a reply.
const REASON_BYTES_MAX: usize = 512;
/// The maximum size of a reply, which fits a full table of rows or all names.
pub const REPLY_BYTES_MAX: usize = ROWS_PER_FILE_MAX * UnwindRow::BYTES + 64 * 1024;

/// An executable segment of a file, as described by its program header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Segment {
    /// The offset in the file.
    pub offset: u64,
    /// The size in the file, in bytes.
    pub size: u64,
    /// The ELF virtual address.
    pub address: u64,
}

/// The data that is needed to unwind stacks through a file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Layout {
    pub segments: Vec<Segment>,
    pub build_id: Vec<u8>,
    /// The unwind rows in ascending order.
    pub rows: Vec<UnwindRow>,
    /// Whether the file has more than [`ROWS_PER_FILE_MAX`] rows, in which case `rows` is empty.
    pub too_many_rows: bool,
    /// The language runtime that the file contains.
    pub runtime: Option<Runtime>,
    /// The reason why the file's runtime is not supported. Empty if it is supported or there is none.
    pub unsupported: String,
}

/// The description of a runtime for the BPF program. It holds the fields of the runtime's struct in `ebpf/programs`,
/// addresses first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Runtime {
    pub language: Language,
    /// ELF virtual addresses, with 0 for an absent one.
    pub addresses: Vec<u32>,
    /// Offsets and type tags.
    pub numbers: Vec<u16>,
}

impl Runtime {
    /// Returns the struct's fields for a process that maps the file with load bias `bias`.
    pub fn words(&self, bias: u64) -> Vec<u64> {
        let relocated =
            self.addresses.iter().map(|address| if *address == 0 { 0 } else { bias.wrapping_add((*address).into()) });
        relocated.chain(self.numbers.iter().map(|number| u64::from(*number))).collect()
    }
}

/// A function, or a range of a function whose addresses have the same source line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Function {
    /// The first ELF virtual address.
    pub start: u64,
    /// The first address after the function.
    pub end: u64,
    /// The demangled name. Empty if the function is known only from `.eh_frame`.
    pub name: String,
    /// The position in the source, innermost first. Each line but the last belongs to a function that was inlined into
    /// the next one. Empty if the file has no lines.
    pub lines: Vec<SourceLine>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceLine {
    pub function: String,
    pub file: String,
    pub line: u32,
}

impl Function {
    pub fn new(start: u64, end: u64, name: impl Into<String>) -> Function {
        Function { start, end, name: name.into(), lines: Vec::new() }
    }

    /// Returns the total size of its texts.
    pub(super) fn text_bytes(&self) -> usize {
        self.name.len() + self.lines.iter().map(|line| line.function.len() + line.file.len()).sum::<usize>()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ParseReply {
    Layout(Layout),
    /// The reply to [`super::ParseRequest::Names`] and [`super::ParseRequest::PerfMap`].
    Names(Vec<Function>),
    /// The reply to [`super::ParseRequest::Pages`]. Each page has [`COPY_BYTES`].
    Pages(Vec<Vec<u8>>),
    /// The file was rejected, with the reason.
    Rejected(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum Malformed {
    /// The reply is truncated, because the parser crashed or was killed.
    #[error("parser reply is truncated in its {0}")]
    Short(&'static str),
    /// The reply violates the format.
    #[error("invalid parser reply: {0}")]
    Rule(&'static str),
}

impl ParseReply {
    /// Encodes the reply for the pipe.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        out.extend_from_slice(&MAGIC);
        let count = |out: &mut Vec<u8>, n: usize| out.extend_from_slice(&(n as u32).to_le_bytes());
        let text = |out: &mut Vec<u8>, text: &str| {
            count(out, text.len());
            out.extend_from_slice(text.as_bytes());
        };
        match self {
            ParseReply::Rejected(why) => {
                out.push(0);
                text(&mut out, &why[..why.floor_char_boundary(REASON_BYTES_MAX)]);
            }
            ParseReply::Layout(layout) => {
                out.push(1);
                count(&mut out, layout.segments.len());
                for s in &layout.segments {
                    for word in [s.offset, s.size, s.address] {
                        out.extend_from_slice(&word.to_le_bytes());
                    }
                }
                count(&mut out, layout.build_id.len());
                out.extend_from_slice(&layout.build_id);
                out.push(u8::from(layout.too_many_rows));
                count(&mut out, layout.rows.len());
                for row in &layout.rows {
                    out.extend_from_slice(&row.to_bytes());
                }
                text(&mut out, &layout.unsupported);
                out.push(layout.runtime.as_ref().map_or(0, |runtime| runtime.language as u8));
                if let Some(Runtime { addresses, numbers, .. }) = &layout.runtime {
                    count(&mut out, addresses.len());
                    out.extend(addresses.iter().flat_map(|address| address.to_le_bytes()));
                    count(&mut out, numbers.len());
                    out.extend(numbers.iter().flat_map(|number| number.to_le_bytes()));
                }
            }
            ParseReply::Pages(pages) => {
                out.push(3);
                count(&mut out, pages.len());
                out.extend(pages.iter().flatten());
            }
            ParseReply::Names(functions) => {
                out.push(2);
                count(&mut out, functions.len());
                for f in functions {
                    out.extend_from_slice(&f.start.to_le_bytes());
                    out.extend_from_slice(&f.end.to_le_bytes());
                    text(&mut out, &f.name);
                    count(&mut out, f.lines.len());
                    for line in &f.lines {
                        text(&mut out, &line.function);
                        text(&mut out, &line.file);
                        out.extend_from_slice(&line.line.to_le_bytes());
                    }
                }
            }
        }
        out
    }

    /// Decodes and validates a reply.
    pub fn decode(bytes: &[u8]) -> Result<ParseReply, Malformed> {
        let mut r = Reader { rest: bytes };
        if r.take::<4>("magic")? != MAGIC {
            return Err(Malformed::Rule("it does not begin with BKP1"));
        }
        let [kind] = r.take::<1>("kind")?;
        let reply = match kind {
            0 => ParseReply::Rejected(r.text("reason", REASON_BYTES_MAX)?),
            1 => ParseReply::Layout(layout(&mut r)?),
            2 => ParseReply::Names(functions(&mut r)?),
            3 => {
                let bytes = r.count("pages", PAGES_MAX)? * COPY_BYTES;
                ParseReply::Pages(r.bytes("pages", bytes)?.chunks(COPY_BYTES).map(<[u8]>::to_vec).collect())
            }
            _ => return Err(Malformed::Rule("unknown kind")),
        };
        if !r.rest.is_empty() {
            return Err(Malformed::Rule("trailing bytes"));
        }
        Ok(reply)
    }
}

fn layout(r: &mut Reader<'_>) -> Result<Layout, Malformed> {
    let count = r.count("segments", SEGMENTS_MAX)?;
    let mut segments = Vec::with_capacity(count);
    for _ in 0..count {
        segments.push(Segment { offset: r.u64("segments")?, size: r.u64("segments")?, address: r.u64("segments")? });
    }
    let count = r.count("build id", BUILD_ID_BYTES_MAX)?;
    let build_id = r.bytes("build id", count)?.to_vec();
    let [too_many] = r.take::<1>("rows")?;
    let count = r.count("rows", ROWS_PER_FILE_MAX)?;
    let raw = r.bytes("rows", count * UnwindRow::BYTES)?;
    let mut rows = Vec::with_capacity(count);
    for bytes in raw.as_chunks().0 {
        rows.push(UnwindRow::from_bytes(*bytes).ok_or(Malformed::Rule("unknown row kind"))?);
    }
    if !rows.is_sorted_by(|a, b| a.pc < b.pc) {
        return Err(Malformed::Rule("rows are not in ascending order"));
    }
    let unsupported = r.text("reason", REASON_BYTES_MAX)?;
    Ok(Layout { segments, build_id, rows, too_many_rows: too_many != 0, runtime: runtime(r)?, unsupported })
}

fn runtime(r: &mut Reader<'_>) -> Result<Option<Runtime>, Malformed> {
    let [number @ 1..=u8::MAX] = r.take("runtime")? else { return Ok(None) };
    let language = Language::from_number(number.into()).ok_or(Malformed::Rule("unknown language"))?;
    let count = r.count("runtime", RUNTIME_WORDS)?;
    let addresses = (0..count).map(|_| r.take("runtime").map(u32::from_le_bytes)).collect::<Result<_, _>>()?;
    let count = r.count("runtime", RUNTIME_WORDS - count)?;
    let numbers = (0..count).map(|_| r.take("runtime").map(u16::from_le_bytes)).collect::<Result<_, _>>()?;
    Ok(Some(Runtime { language, addresses, numbers }))
}

fn functions(r: &mut Reader<'_>) -> Result<Vec<Function>, Malformed> {
    let count = r.count("functions", ADDRESSES_MAX)?;
    let mut out: Vec<Function> = Vec::new();
    for _ in 0..count {
        let start = r.u64("functions")?;
        let end = r.u64("functions")?;
        let name = r.text("name", NAME_BYTES_MAX)?;
        if end <= start || out.last().is_some_and(|last| last.start > start) {
            return Err(Malformed::Rule("functions are not in ascending order"));
        }

        let mut lines = Vec::new();
        for _ in 0..r.count("lines", INLINED_MAX)? {
            let function = r.text("name", NAME_BYTES_MAX)?;
            let file = r.text("name", NAME_BYTES_MAX)?;
            lines.push(SourceLine { function, file, line: r.take("lines").map(u32::from_le_bytes)? });
        }
        out.push(Function { start, end, name, lines });
    }
    Ok(out)
}

struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    fn bytes(&mut self, what: &'static str, count: usize) -> Result<&'a [u8], Malformed> {
        let (now, later) = self.rest.split_at_checked(count).ok_or(Malformed::Short(what))?;
        self.rest = later;
        Ok(now)
    }

    fn take<const N: usize>(&mut self, what: &'static str) -> Result<[u8; N], Malformed> {
        let (now, later) = self.rest.split_first_chunk::<N>().ok_or(Malformed::Short(what))?;
        self.rest = later;
        Ok(*now)
    }

    fn u64(&mut self, what: &'static str) -> Result<u64, Malformed> {
        self.take::<8>(what).map(u64::from_le_bytes)
    }

    fn count(&mut self, what: &'static str, max: usize) -> Result<usize, Malformed> {
        let count = u32::from_le_bytes(self.take::<4>(what)?) as usize;
        if count > max { Err(Malformed::Rule("a length exceeds its limit")) } else { Ok(count) }
    }

    fn text(&mut self, what: &'static str, max: usize) -> Result<String, Malformed> {
        let count = self.count(what, max)?;
        let bytes = self.bytes(what, count)?;
        std::str::from_utf8(bytes).map(str::to_owned).map_err(|_| Malformed::Rule("text is not valid UTF-8"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ebpf_abi::{RuleKind, UnwindRule};
    use proptest::prelude::*;

    fn sample() -> Vec<ParseReply> {
        let row = |pc| UnwindRow { pc, rule: UnwindRule::of(RuleKind::Offset) };
        let layout = Layout {
            segments: vec![Segment { offset: 0x1000, size: 5, address: 0x2000 }],
            build_id: vec![1; 20],
            rows: vec![row(1), row(7)],
            too_many_rows: true,
            runtime: Some(Runtime { language: Language::Php, addresses: vec![1, 2, 3], numbers: vec![152] }),
            unsupported: "too old".into(),
        };
        let f = |start, name: &str| Function::new(start, start + 1, name);
        let line = SourceLine { function: "inner".into(), file: "main.go".into(), line: 7 };
        vec![
            ParseReply::Rejected("no ELF".into()),
            ParseReply::Layout(layout),
            ParseReply::Names(vec![f(1, "a"), f(1, ""), Function { lines: vec![line; 2], ..f(9, "ü") }]),
            ParseReply::Pages(vec![vec![1; COPY_BYTES], vec![2; COPY_BYTES]]),
        ]
    }

    #[test]
    fn replies_round_trip_and_truncated_ones_are_rejected() {
        for reply in sample() {
            let bytes = reply.encode();
            assert_eq!(ParseReply::decode(&bytes).as_ref(), Ok(&reply));
            for cut in 0..bytes.len() {
                assert!(ParseReply::decode(&bytes[..cut]).is_err(), "{cut} of {} bytes", bytes.len());
            }
            assert!(ParseReply::decode(&[&bytes[..], &[0]].concat()).is_err());
        }
    }

    #[test]
    fn rows_and_functions_out_of_order_are_rejected() {
        let row = |pc| UnwindRow { pc, rule: UnwindRule::default() };
        for rows in [vec![row(2), row(1)], vec![row(2), row(2)]] {
            let reply = ParseReply::Layout(Layout { rows, ..Layout::default() });
            assert!(matches!(ParseReply::decode(&reply.encode()), Err(Malformed::Rule(_))));
        }
        let f = |start, end| Function::new(start, end, "");
        for functions in [vec![f(5, 6), f(4, 9)], vec![f(5, 5)]] {
            assert!(ParseReply::decode(&ParseReply::Names(functions).encode()).is_err());
        }
    }

    proptest! {
        #[test]
        fn decoding_arbitrary_bytes_never_panics(
            mut bytes in proptest::collection::vec(any::<u8>(), 0..400),
            kind in 0u8..5,
        ) {
            let _ = ParseReply::decode(&bytes);
            let mut framed = b"BKP1".to_vec();
            framed.push(kind);
            framed.append(&mut bytes);
            let _ = ParseReply::decode(&framed);
        }
    }
}
