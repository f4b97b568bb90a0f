//! Profiles in pprof's own form: written from folded stacks, read back for the local view.
//!
//! The format is `perftools.profiles.Profile` (github.com/google/pprof, `proto/profile.proto`). [`build()`] interns names, functions,
//! locations and mappings, and begins a new profile at Pyroscope's size limit. [`read()`] borrows from its input.
//!
//! Data without a pprof field is stored where readers look anyway: the kind of a frame in its mapping (`[kernel]`, `[python]`), the process and how
//! its stack ended in numeric labels (`pid`, `end`), and the processes' names in comments (`process 4242 python3`). A *text* label would be neater,
//! but Pyroscope makes a series of each value.
//!
//! Limitation: the reader supports only what the writer writes. Inlined lines beyond the first and further value types are skipped.

mod build;
mod cumulative;
mod external;
mod read;

use crate::Malformed;
use crate::wire::{Value, WireError, varint};

pub use build::{EncodedProfile, Limits, Location, Mapping, ProfileHeader, Stack, Tables, build};
pub use cumulative::PreviousProfile;
pub use external::ExternalProfile;
pub use read::{Frame, PROFILE_BYTES_MAX, Profile, Sample, read};

/// What a frame is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Kind {
    User,
    Kernel,
    Python,
    Java,
    JavaScript,
    Php,
    Ruby,
    /// Not a frame but the place where a stack broke off; it is outermost.
    Truncated,
}

/// The mapping that marks each kind of frame.
const MAPPINGS: [(Kind, &str); 6] = [
    (Kind::Kernel, "[kernel]"),
    (Kind::Python, "[python]"),
    (Kind::Java, "[java]"),
    (Kind::JavaScript, "[javascript]"),
    (Kind::Php, "[php]"),
    (Kind::Ruby, "[ruby]"),
];

impl Kind {
    fn mapping(self) -> Option<&'static str> {
        MAPPINGS.iter().find(|(kind, _)| *kind == self).map(|(_, name)| *name)
    }
}

/// The `__name__` of CPU profiles.
pub const CPU: &str = "process_cpu";
/// The `__name__` and the sample type of profiles of the time that threads sleep.
pub const OFF_CPU: &str = "off_cpu";
/// The name of a frame without one.
pub const UNKNOWN: &str = "[unknown]";
/// How the outermost frame of an incomplete stack begins; the reason and `]` follow.
pub const TRUNCATED: &str = "[truncated: ";
/// The numeric label of a sample's process.
const PID: &str = "pid";
/// The numeric label of how a sample's stack ended.
const END: &str = "end";
/// How a comment begins that names a process; its number, a blank and its name follow.
const PROCESS: &str = "process ";

/// The sampling period of a rate, as every reader expects it: whole nanoseconds, rounded down.
/// 97 Hz gives 10,309,278. None: no rate.
pub fn period_ns(hz: u32) -> Option<u64> {
    1_000_000_000u64.checked_div(hz.into())
}

fn bad(what: &'static str) -> Malformed {
    Malformed { part: "pprof", what, at: 0 }
}

fn fault(fault: WireError) -> Malformed {
    bad(fault.text())
}

/// A repeated number, packed or one by one.
fn repeated(value: Value<'_>, to: &mut Vec<u64>) -> Result<(), Malformed> {
    repeated_up_to(usize::MAX, value, to)
}

/// The same, but the numbers beyond the first `max` are left out. One encoded byte takes eight in memory.
fn repeated_up_to(max: usize, value: Value<'_>, to: &mut Vec<u64>) -> Result<(), Malformed> {
    match value {
        Value::Varint(v) => to.extend((to.len() < max).then_some(v)),
        Value::Bytes(mut b) => {
            while !b.is_empty() && to.len() < max {
                to.push(varint(&mut b).map_err(fault)?);
            }
        }
        _ => return Err(fault(WireError::Type)),
    }
    Ok(())
}
