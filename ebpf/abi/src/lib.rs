//! The data that the BPF programs and the probe exchange.
//!
//! `ebpf/programs/abi.h` is the C side. Both sides assert sizes and offsets at compile time, and a test compares their
//! constants. Numbers are in native byte order and are read without casts, so a malformed record yields `None`. Both
//! supported architectures are little-endian.

#![forbid(unsafe_code)]

mod connection;
pub mod page;
mod rule;
mod symbol;
pub mod table;

pub use connection::ConnectionRecord;
pub use rule::{RuleKind, Slot, UnwindRow, UnwindRule};
pub use symbol::{DotNetMethod, Language, SymbolRecord, UserFrame};

/// The maximum number of executable mappings per process.
pub const MAPPINGS_MAX: usize = 1024;
/// The maximum number of frames in a kernel stack (`kernel.perf_event_max_stack`).
pub const KERNEL_FRAMES_MAX: usize = 127;
/// The maximum number of frames in a user stack.
pub const USER_FRAMES_MAX: usize = 640;

/// The size of a sample's header, which precedes its frames.
pub const HEADER_BYTES: usize = 80;

/// The header of a sample in the ring buffer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SampleHeader {
    /// The process ID.
    pub tgid: u32,
    /// The thread ID.
    pub tid: u32,
    /// Identifies the address space. It changes on exec and when the PID is reused, and is 0 for kernel threads.
    pub space: u64,
    /// The inode of the cgroup v2 directory.
    pub cgroup: u64,
    /// The CLOCK_MONOTONIC time of the sample.
    pub time_ns: u64,
    pub cpu: u32,
    /// The number of kernel frames. They come first, ordered from the leaf.
    pub kernel_frames: u16,
    /// The number of user frames. They follow the kernel frames, ordered from the leaf.
    pub user_frames: u16,
    /// The reason why unwinding stopped (`enum end`).
    pub end: u16,
    /// The number of frames that were unwound by frame pointer.
    pub gaps: u16,
    /// The number of sleeps that an off-CPU sample represents, or 0 for a CPU sample.
    pub sleeps: u32,
    /// The process name.
    pub comm: [u8; 16],
    /// The process ID and address space of the parent, if the process is a fork of it and has no entry in the table.
    pub parent: Option<(u32, u64)>,
    /// Whether the process or one of its mappings is missing from the table.
    pub needs_scan: bool,
}

/// Reports that a thread whose sleep was sampled is running again (`struct wake_up`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WakeUp {
    pub tid: u32,
    /// The CLOCK_MONOTONIC time of the wake-up.
    pub time_ns: u64,
}

impl WakeUp {
    /// Returns `None` for any other kind of record.
    pub fn parse(record: &[u8]) -> Option<WakeUp> {
        let ([tid, time_ns], []) = record.as_chunks() else { return None };
        Some(WakeUp { tid: u64::from_ne_bytes(*tid) as u32, time_ns: u64::from_ne_bytes(*time_ns) })
    }
}

fn word<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..at.checked_add(N)?)?.try_into().ok()
}

impl SampleHeader {
    /// Splits a ring record into its header and its frames, which have 8 bytes each. Returns `None` if the record is
    /// shorter than its counts require, or if a count exceeds its maximum.
    pub fn parse(record: &[u8]) -> Option<(SampleHeader, &[u8])> {
        let parent = (u32::from_ne_bytes(word(record, 72)?), u64::from_ne_bytes(word(record, 64)?));
        let header = SampleHeader {
            tgid: u32::from_ne_bytes(word(record, 0)?),
            tid: u32::from_ne_bytes(word(record, 4)?),
            space: u64::from_ne_bytes(word(record, 8)?),
            cgroup: u64::from_ne_bytes(word(record, 16)?),
            time_ns: u64::from_ne_bytes(word(record, 24)?),
            cpu: u32::from_ne_bytes(word(record, 32)?),
            kernel_frames: u16::from_ne_bytes(word(record, 36)?),
            user_frames: u16::from_ne_bytes(word(record, 38)?),
            end: u16::from_ne_bytes(word(record, 40)?),
            gaps: u16::from_ne_bytes(word(record, 42)?),
            sleeps: u32::from_ne_bytes(word(record, 44)?),
            comm: word(record, 48)?,
            parent: (parent.0 != 0).then_some(parent),
            needs_scan: word(record, 76)? != [0; 4],
        };
        let kernel = usize::from(header.kernel_frames);
        let user = usize::from(header.user_frames);
        if kernel > KERNEL_FRAMES_MAX || user > USER_FRAMES_MAX {
            return None;
        }
        Some((header, record.get(HEADER_BYTES..HEADER_BYTES + (kernel + user) * 8)?))
    }
}

/// Indices of the per-CPU counters (`enum counter`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum Counter {
    /// Clock ticks, including idle ones.
    Runs = 0,
    /// Ticks in the idle task or outside the probe's PID namespace.
    Idle = 1,
    /// Ticks that were skipped to lower the sampling rate.
    Throttled = 2,
    /// Samples that were written to the ring.
    Sent = 3,
    /// Samples that were lost because the ring was full.
    Lost = 4,
    /// The interpreter does not list the sampled thread.
    NoThread = 5,
    /// A runtime's frame is unreadable, or of the wrong type.
    BadFrame = 6,
    /// The name of a runtime's frame is unreadable.
    BadName = 7,
    /// An interpreter's list of frames did not end.
    TooDeep = 8,
    /// A sampled sleep could not be recorded.
    SleepLost = 9,
    /// The end of a sleep was lost because the ring was full.
    WakeLost = 10,
}

/// The number of counter cells per CPU.
pub const COUNTERS: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;

    fn c_side() -> &'static str {
        include_str!("../../programs/abi.h")
    }

    fn defined(name: &str) -> String {
        let line = c_side().lines().find(|l| l.starts_with(&format!("#define {name} "))).expect(name);
        line.split_whitespace().nth(2).expect("the constant should have a value").to_owned()
    }

    fn enumerated(name: &str) -> i64 {
        let line = c_side().lines().find(|l| l.trim().starts_with(&format!("{name} = "))).expect(name);
        line.split('=')
            .nth(1)
            .expect("the constant should have a value")
            .split(',')
            .next()
            .expect("the constant should have a value")
            .trim()
            .parse()
            .expect("parse the number")
    }

    #[test]
    fn the_limits_of_both_sides_are_equal() {
        for (name, value) in [
            ("MAPPINGS_MAX", MAPPINGS_MAX),
            ("KERNEL_FRAMES_MAX", KERNEL_FRAMES_MAX),
            ("USER_FRAMES_MAX", USER_FRAMES_MAX),
            ("COUNTERS", COUNTERS),
            ("TEXT_BYTES", page::TEXT_BYTES),
            ("LANGUAGE_SHIFT", symbol::LANGUAGE_SHIFT),
            ("BOUNDARY_SHIFT", symbol::BOUNDARY_SHIFT),
            ("METHOD_SHIFT", symbol::METHOD_SHIFT),
            ("METHOD_ROW_BITS", symbol::METHOD_ROW_BITS),
            ("RUNTIME_WORDS", table::RUNTIME_WORDS),
            ("CELL_KEEP_ONE_OF", table::CELL_KEEP_ONE_OF),
            ("CELL_GENERATION", table::CELL_GENERATION),
            ("CELL_DIRECTORY", table::CELL_DIRECTORY),
            ("PAGE_BYTES", page::PAGE_BYTES),
            ("PAGE_SETS", page::SETS),
            ("PAGE_WAYS", page::WAYS),
            ("BUCKETS", table::BUCKETS),
            ("BUCKET_CELLS", table::BUCKET_CELLS),
        ] {
            assert_eq!(defined(name), value.to_string(), "{name}");
        }
    }

    #[test]
    fn the_kinds_and_counters_of_both_sides_are_equal() {
        for kind in RuleKind::ALL {
            assert_eq!(enumerated(&format!("RULE_{kind:?}").to_uppercase()), kind as i64, "{kind:?}");
        }
        for (name, counter) in [
            ("COUNT_RUNS", Counter::Runs),
            ("COUNT_IDLE", Counter::Idle),
            ("COUNT_THINNED", Counter::Throttled),
            ("COUNT_SENT", Counter::Sent),
            ("COUNT_LOST", Counter::Lost),
            ("COUNT_NO_THREAD", Counter::NoThread),
            ("COUNT_BAD_FRAME", Counter::BadFrame),
            ("COUNT_BAD_NAME", Counter::BadName),
            ("COUNT_TOO_DEEP", Counter::TooDeep),
        ] {
            assert_eq!(enumerated(name), counter as i64, "{name}");
        }
        assert_eq!(enumerated("SLOT_UNCHANGED"), Slot::UNCHANGED.0.into());
        assert_eq!(enumerated("SLOT_LOST"), Slot::LOST.0.into());
    }

    #[test]
    fn a_record_that_is_shorter_than_its_counts_is_rejected() {
        let mut record = vec![0u8; HEADER_BYTES + 3 * 8];
        record[36] = 1;
        record[38] = 2;
        let (header, frames) = SampleHeader::parse(&record).expect("parse the complete record");
        assert_eq!((header.kernel_frames, header.user_frames, frames.len()), (1, 2, 24));
        for cut in 0..record.len() {
            assert!(SampleHeader::parse(&record[..cut]).is_none(), "{cut} bytes");
        }
        record[37] = 0xff;
        assert!(SampleHeader::parse(&record).is_none(), "too many kernel frames should be rejected");
    }
}
