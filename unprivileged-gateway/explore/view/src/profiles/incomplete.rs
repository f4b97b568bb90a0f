//! Says which share of a profile lacks callers or names, why, and what helps.
//!
//! A sample counts for one reason. A file that the probe could not read explains a truncated stack, so it comes first.
//! Functions without a symbol count only where the time is spent, because nearly every stack passes through one.

use api::IncompleteSamples;
use ipc::stacks::UnwindEnd;
use pprof::{Frame, LocationKind, Profile, Sample};
use std::collections::BTreeMap;

/// The maximum number of reasons that are counted for each kind, and of those in a response.
const REASONS_MAX: usize = 1_000;
const SHOWN_MAX: usize = 20;
/// The probe appends this to the path of a file that was gone before it could be read.
const DELETED: &str = " (deleted)";

/// The reasons, beginning with those that explain the most.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Reason {
    NoAccess { path: String, remedy: String },
    DeletedFile(String),
    Truncated(UnwindEnd),
    DotNet,
    Jit,
    UnreadName,
    NoSymbols(String),
}

/// The reason that each frame of one profile gives.
pub(super) struct FrameReasons {
    reasons: Vec<Option<Reason>>,
    is_kernel: Vec<bool>,
}

impl FrameReasons {
    pub(super) fn of(profile: &Profile<'_>) -> FrameReasons {
        FrameReasons {
            reasons: profile.frames.iter().map(|frame| reason_of(frame, profile)).collect(),
            is_kernel: profile.frames.iter().map(|frame| frame.kind == LocationKind::Kernel).collect(),
        }
    }
}

fn reason_of(frame: &Frame<'_>, profile: &Profile<'_>) -> Option<Reason> {
    let has_no_symbol = frame.kind == LocationKind::User && frame.name.contains("+0x");
    let closed =
        || profile.closed_paths.iter().find(|closed| std::path::Path::new(frame.file).starts_with(closed.path));
    if (has_no_symbol || frame.name == "[dotnet]")
        && let Some(closed) = closed()
    {
        return Some(Reason::NoAccess { path: closed.path.to_owned(), remedy: closed.remedy.to_owned() });
    }

    Some(match (frame.name, frame.file.strip_suffix(DELETED)) {
        (_, Some(path)) => Reason::DeletedFile(path.to_owned()),
        ("[dotnet]", _) => Reason::DotNet,
        ("[jit]", _) => Reason::Jit,
        ("[python]" | "[java]" | "[javascript]" | "[php]" | "[ruby]", _) => Reason::UnreadName,
        _ if has_no_symbol => Reason::NoSymbols(frame.file.to_owned()),
        _ => return None,
    })
}

#[derive(Default)]
pub(super) struct Incomplete(BTreeMap<Reason, u64>);

impl Incomplete {
    pub(super) fn add(&mut self, frames: &FrameReasons, sample: &Sample, end: Option<UnwindEnd>) {
        let truncated = end.filter(|end| !matches!(end, UnwindEnd::Complete | UnwindEnd::KernelOnly));
        let truncated = truncated.map(Reason::Truncated);
        let user =
            sample.frames.iter().map(|frame| *frame as usize).filter(|at| frames.is_kernel.get(*at) == Some(&false));
        let of_frames = user.enumerate().filter_map(|(depth, at)| {
            frames.reasons[at].as_ref().filter(|reason| depth == 0 || !matches!(reason, Reason::NoSymbols(_)))
        });

        let Some(reason) = of_frames.chain(&truncated).min() else { return };
        if let Some(samples) = self.0.get_mut(reason) {
            *samples = samples.saturating_add(sample.count);
        } else if self.0.len() < REASONS_MAX {
            self.0.insert(reason.clone(), sample.count);
        }
    }

    /// Returns the number of incomplete samples, and the largest parts of them.
    pub(super) fn into_parts(self) -> (u64, Vec<IncompleteSamples>) {
        let total = self.0.values().fold(0, |sum, samples| samples.saturating_add(sum));
        let mut parts: Vec<_> = self.0.into_iter().filter(|(_, samples)| *samples > 0).map(explained).collect();
        parts.sort_by_key(|part| std::cmp::Reverse(part.samples));
        parts.truncate(SHOWN_MAX);
        (total, parts)
    }
}

fn explained((reason, samples): (Reason, u64)) -> IncompleteSamples {
    let part = |reason: &str, cause: &str, remedy: &str| IncompleteSamples {
        reason: reason.to_owned(),
        samples,
        cause: cause.to_owned(),
        remedy: remedy.to_owned(),
    };

    match reason {
        Reason::NoAccess { path, remedy } => part("no_access", &format!("The probe has no access to {path}."), &remedy),
        Reason::DeletedFile(path) => part(
            "deleted_file",
            &format!("{path} was deleted or replaced before the probe had read it."),
            "Restart the process, and keep the file while it runs.",
        ),
        Reason::NoSymbols(path) => part(
            "no_symbols",
            &format!("{path} has no symbols for the running function."),
            "Install the debug file below /usr/lib/debug/.build-id, or do not strip the program.",
        ),
        Reason::DotNet => part(
            "dotnet",
            "The probe has not found the assembly of .NET code.",
            "Start the process with DOTNET_PerfMapEnabled=3, and a single-file or composite build with \
             DOTNET_ReadyToRun=0 too.",
        ),
        Reason::Jit => part(
            "jit",
            "Code that was generated at run time has no names.",
            "Make the runtime write /tmp/perf-PID.map.",
        ),
        Reason::UnreadName => part(
            "unread_name",
            "The name of a function was swapped out or invalid.",
            "The probe tries again by itself.",
        ),
        Reason::Truncated(end) => {
            let (cause, remedy) = truncation(end);
            part(end.name(), cause, remedy)
        }
    }
}

/// Returns the cause of a truncated stack, and its remedy.
fn truncation(end: UnwindEnd) -> (&'static str, &'static str) {
    const KEEP_TABLES: &str = "Build it with -fasynchronous-unwind-tables or -fno-omit-frame-pointer.";
    const WAIT: &str = "This ends by itself, unless the processes exit within a fraction of a second.";
    const OUTER_ONLY: &str = "Only the outer callers are missing.";
    match end {
        UnwindEnd::NoMapping => ("A process or library was sampled before the probe had noticed it.", WAIT),
        UnwindEnd::NoTable => ("A program or library was sampled before the probe had read its file.", WAIT),
        UnwindEnd::Gap => ("A function has neither an unwind rule nor a frame pointer.", KEEP_TABLES),
        UnwindEnd::FramePointer => ("A file has neither an unwind table nor frame pointers.", KEEP_TABLES),
        UnwindEnd::Depth => ("The stack is deeper than the probe follows.", "Only its outermost callers are missing."),
        UnwindEnd::Unsupported => {
            ("A function has an unwind rule that the probe cannot apply.", "Only its callers are missing.")
        }
        UnwindEnd::BadPc => ("A return address was invalid, as happens while a process switches stacks.", OUTER_ONLY),
        UnwindEnd::ReadFault | UnwindEnd::Complete | UnwindEnd::KernelOnly => {
            ("The stack was unreadable, as happens while a process starts, exits or switches stacks.", OUTER_ONLY)
        }
    }
}
