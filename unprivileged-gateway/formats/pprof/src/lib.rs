#![forbid(unsafe_code)]
//! Writes pprof profiles from folded stacks, and reads them for the local view.
//!
//! The format is `perftools.profiles.Profile` (github.com/google/pprof, `proto/profile.proto`). [`build()`] interns
//! names, functions, locations and mappings, and begins a new profile at Pyroscope's size limit. [`read()`] borrows
//! from its input.
//!
//! Data that has no pprof field is stored where readers look anyway. The kind of a frame is in its mapping (`[kernel]`,
//! `[python]`), the process and the unwind result are in numeric labels (`pid`, `end`), and process names are in
//! comments (`process 4242 python3`), as are the paths that the probe cannot read. String labels are avoided because
//! Pyroscope creates a series for each value. A frame in a `.dll` file is one of .NET, and keeps that mapping.
//!
//! Limitation: the reader skips further value types, which the writer never writes.

mod build;
mod cumulative;
mod external;
mod read;

use model::Malformed;
use model::wire::{Value, WireError, varint};

pub use build::{EncodedProfile, Limits, Location, Mapping, ProfileHeader, Stack, Tables, build};
pub use cumulative::PreviousProfile;
pub use external::ExternalProfile;
pub use read::{Frame, PROFILE_BYTES_MAX, Profile, Sample, read};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum LocationKind {
    User,
    Kernel,
    Python,
    Java,
    JavaScript,
    Php,
    Ruby,
    DotNet,
    /// A placeholder for the point at which unwinding stopped. It is the outermost frame.
    Truncated,
}

/// A directory or file to which the probe has no access.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClosedPath<'a> {
    /// The path must not contain a tab.
    pub path: &'a str,
    /// A sentence that says how to give access.
    pub remedy: &'a str,
}

/// The mapping that marks each kind of frame.
const MAPPINGS: [(LocationKind, &str); 7] = [
    (LocationKind::Kernel, "[kernel]"),
    (LocationKind::Python, "[python]"),
    (LocationKind::Java, "[java]"),
    (LocationKind::JavaScript, "[javascript]"),
    (LocationKind::Php, "[php]"),
    (LocationKind::Ruby, "[ruby]"),
    (LocationKind::DotNet, "[dotnet]"),
];

impl LocationKind {
    fn mapping(self) -> Option<&'static str> {
        MAPPINGS.iter().find(|(kind, _)| *kind == self).map(|(_, name)| *name)
    }
}

/// The `__name__` of CPU profiles.
pub const CPU: &str = "process_cpu";
/// The `__name__` and the sample type of off-CPU profiles.
pub const OFF_CPU: &str = "off_cpu";
/// The name of a frame that has no symbol.
pub const UNKNOWN: &str = "[unknown]";
/// The prefix of the outermost frame of an incomplete stack. The reason and `]` follow.
pub const TRUNCATED: &str = "[truncated: ";
/// The numeric label that holds a sample's PID.
const PID: &str = "pid";
/// The numeric label that holds a sample's unwind result.
const END: &str = "end";
/// The prefix of a comment that names a process. The PID, a space and the name follow.
const PROCESS: &str = "process ";
/// The prefix of a comment that names a [`ClosedPath`]. The path, a tab and the remedy follow.
const NO_ACCESS: &str = "no access to ";

/// Returns the sampling period in whole nanoseconds, rounded down as readers expect, or `None` for 0 Hz.
pub fn period_ns(hz: u32) -> Option<u64> {
    1_000_000_000u64.checked_div(hz.into())
}

fn malformed(what: &'static str) -> Malformed {
    Malformed { part: "pprof", what, at: 0 }
}

fn wire_error(error: WireError) -> Malformed {
    malformed(error.text())
}

/// Reads a repeated varint field, packed or unpacked.
fn repeated(value: Value<'_>, to: &mut Vec<u64>) -> Result<(), Malformed> {
    repeated_up_to(usize::MAX, value, to)
}

/// Like [`repeated`], but stops once `to` has `max` numbers, because one encoded byte can take eight in memory.
fn repeated_up_to(max: usize, value: Value<'_>, to: &mut Vec<u64>) -> Result<(), Malformed> {
    match value {
        Value::Varint(v) => to.extend((to.len() < max).then_some(v)),
        Value::Bytes(mut b) => {
            while !b.is_empty() && to.len() < max {
                to.push(varint(&mut b).map_err(wire_error)?);
            }
        }
        _ => return Err(wire_error(WireError::Type)),
    }
    Ok(())
}
