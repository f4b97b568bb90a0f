//! Condenses a profile to the application's own code, for the web UI and the table of `gateway profile`.
//!
//! [`Condenser`] removes frames whose time belongs to their caller. [`trunk`] finds the frames of servers and
//! frameworks that nearly all samples only pass through. Both judge by the names of files and functions, and neither
//! changes the total of a function that stays, except that threads which wait for work are omitted. Stored and
//! delivered profiles are not affected.

use api::ProfileResponse;
use pprof::{Frame, LocationKind, Profile};

/// The beginnings of the file names of interpreters and virtual machines, without `lib`.
const INTERPRETERS: [&str; 12] =
    ["python", "node", "php", "ruby", "java", "jvm", "jli", "dotnet", "coreclr", "clrjit", "hostfxr", "hostpolicy"];
/// The beginnings of the names of the JVM's generated code that only connects methods.
const JVM_GLUE: [&str; 3] = ["StubRoutines", "vtable chunks", "I2C/C2I"];
const C_LIBRARIES: [&str; 5] = ["libc.so", "libc-", "libpthread", "ld-linux", "ld-musl"];
/// Parts of the paths of scripts that belong to a runtime or to an installed package.
pub(super) const LIBRARY_PATHS: [&str; 9] =
    ["node:", "<", "[", "/lib/python", "/lib64/python", "/lib/ruby/", "node_modules/", "/gems/", "/vendor/"];
/// The beginnings of the names of common libraries in Java, .NET, Go and Rust, whose files have no telling paths.
#[rustfmt::skip]
const LIBRARY_NAMES: [&str; 35] = [
    "java.", "javax.", "jakarta.", "jdk.", "sun.", "com.sun.", "kotlin", "scala.", "org.springframework.",
    "org.apache.", "org.eclipse.", "org.hibernate.", "org.jboss.", "io.netty.", "io.undertow.", "io.vertx.",
    "io.quarkus.", "io.grpc.", "io.micrometer.", "io.opentelemetry.", "reactor.", "com.fasterxml.",
    "System.", "Microsoft.", "Interop", "IL_STUB_",
    "runtime.", "net/http.", "google.golang.org/", "go.opentelemetry.io/",
    "std::", "core::", "alloc::", "tokio::", "hyper::",
];
/// The kernel's functions in which a thread waits for a connection or an event.
const IDLE_IN_KERNEL: [&str; 3] = ["inet_csk_accept", "ep_poll", "do_epoll_wait"];
/// A frame only passes its samples on if one callee has at least this percentage of them.
const PASSED_PERCENT_MIN: u64 = 90;
/// The minimum number of frames in a trunk.
const TRUNK_FRAMES_MIN: usize = 3;
/// This many frames stay visible before the one in which the time is spent or splits. Native code keeps more, because
/// its libraries are often not recognised.
const LIBRARY_CALLERS_KEPT: usize = 1;
const NATIVE_CALLERS_KEPT: usize = 8;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    /// A function of Python, Java, JavaScript, PHP, Ruby or .NET.
    Managed,
    /// Such a function of a runtime or a library, or the top level of a script.
    ManagedLibrary,
    Interpreter,
    CLibrary,
    Kernel,
    KernelIdle,
    /// The root of a truncated stack.
    Marker,
    Other,
}

fn begins_with(text: &str, prefixes: &[&str]) -> bool {
    prefixes.iter().any(|prefix| text.starts_with(prefix))
}

/// Judges a name by its beginning. Rust's `<Type>::name` and `<Type as Trait>::name` are the application's if the type
/// or the trait is.
fn has_library_name(function: &str) -> bool {
    let Some(method) = function.strip_prefix('<') else { return begins_with(function, &LIBRARY_NAMES) };
    let type_name = method.trim_start_matches(['<', '&']).trim_start_matches("mut ").trim_start_matches("dyn ");
    begins_with(type_name, &LIBRARY_NAMES) && from_trait(method).is_none_or(|name| begins_with(name, &LIBRARY_NAMES))
}

/// Returns the end of `Type as Trait>::name` from the trait on. Type arguments may contain ` as ` too.
fn from_trait(method: &str) -> Option<&str> {
    let mut depth = 0_usize;
    for (at, character) in method.char_indices() {
        match character {
            '<' => depth += 1,
            '>' if !method[..at].ends_with('-') => depth = depth.checked_sub(1)?,
            ' ' if depth == 0 && method[at..].starts_with(" as ") => return method[at..].strip_prefix(" as "),
            _ => {}
        }
    }
    None
}

fn role(frame: &Frame<'_>) -> Role {
    let file = frame.file.rsplit('/').next().unwrap_or_default();
    match frame.kind {
        LocationKind::Kernel if IDLE_IN_KERNEL.contains(&frame.name) => Role::KernelIdle,
        LocationKind::Kernel => Role::Kernel,
        LocationKind::User if begins_with(file, &C_LIBRARIES) => Role::CLibrary,
        LocationKind::User if begins_with(file.trim_start_matches("lib"), &INTERPRETERS) => Role::Interpreter,
        LocationKind::User => Role::Other,
        LocationKind::Truncated => Role::Marker,
        LocationKind::Java if begins_with(frame.name, &JVM_GLUE) => Role::Interpreter,
        LocationKind::Java | LocationKind::DotNet if begins_with(frame.name, &LIBRARY_NAMES) => Role::ManagedLibrary,
        LocationKind::Java | LocationKind::DotNet => Role::Managed,
        LocationKind::Python | LocationKind::JavaScript | LocationKind::Php | LocationKind::Ruby => {
            let is_library = frame.name == "<module>" || LIBRARY_PATHS.iter().any(|part| frame.file.contains(part));
            if is_library { Role::ManagedLibrary } else { Role::Managed }
        }
    }
}

/// Shortens the stacks of one profile.
pub(super) struct Condenser {
    roles: Vec<Role>,
    off_cpu: bool,
    /// An application that is installed as a package cannot be told from its libraries.
    has_own_code: bool,
}

impl Condenser {
    pub(super) fn new(profile: &Profile<'_>, off_cpu: bool) -> Condenser {
        let roles: Vec<Role> = profile.frames.iter().map(role).collect();
        Condenser { has_own_code: roles.contains(&Role::Managed), roles, off_cpu }
    }

    /// Whether a sleeping thread only waits for work. It then waits for a connection or an event, or runs only
    /// functions of libraries.
    pub(super) fn is_idle(&self, frames: &[u32]) -> bool {
        let has = |role| frames.iter().any(|frame| self.roles.get(*frame as usize) == Some(&role));
        self.off_cpu && (has(Role::KernelIdle) || self.has_own_code && has(Role::ManagedLibrary) && !has(Role::Managed))
    }

    /// Removes from a stack with managed code the interpreter's frames, and the C library's at its root. Threads
    /// without such code, like those of a garbage collector, stay as they are. Every sleep ends in the same functions
    /// of the C library and the kernel, so these are removed too.
    pub(super) fn shorten(&self, frames: &mut Vec<u32>) {
        let role = |frame: &u32| self.roles.get(*frame as usize).copied().unwrap_or(Role::Other);
        if frames.iter().any(|frame| matches!(role(frame), Role::Managed | Role::ManagedLibrary)) {
            frames.retain(|frame| role(frame) != Role::Interpreter);
            while frames.pop_if(|frame| role(frame) == Role::CLibrary).is_some() {}
        }
        if self.off_cpu {
            let caller =
                frames.iter().position(|frame| !matches!(role(frame), Role::Kernel | Role::CLibrary | Role::Marker));
            frames.drain(..caller.unwrap_or(0));
        }
    }
}

/// Returns the nodes that can be collapsed, in ascending order. A function of the application's scripts or classes is
/// never among them.
pub(super) fn trunk(ProfileResponse { nodes, names, files, .. }: &ProfileResponse) -> Vec<u32> {
    // For each node: the callee that it passes its samples to, and how many frames do so from here on.
    let mut passes: Vec<(usize, usize)> = vec![(0, 0); nodes.len()];
    for (at, &[parent, .., total]) in nodes.iter().enumerate().skip(1).rev() {
        if u128::from(total) * 100 >= u128::from(nodes[parent as usize][5]) * u128::from(PASSED_PERCENT_MIN) {
            passes[parent as usize] = (at, passes[at].1 + 1);
        }
    }
    let can_collapse = |at: &usize| {
        let [_, name, file, kind, ..] = nodes[*at];
        let distance = passes[*at].1;
        let name = &names[name as usize];
        let file = &files[file as usize];
        let is = |wanted| kind == u64::from(super::tree::number(wanted));
        let is_library = if is(LocationKind::User) || is(LocationKind::Java) || is(LocationKind::DotNet) {
            has_library_name(name) || file.contains(".so")
        } else {
            !is(LocationKind::Kernel) && LIBRARY_PATHS.iter().any(|part| file.contains(part))
        };
        is_library && distance > LIBRARY_CALLERS_KEPT || is(LocationKind::User) && distance > NATIVE_CALLERS_KEPT
    };
    let mut trunk = Vec::new();
    let mut is_visited = vec![false; nodes.len()];
    for first in 1..nodes.len() {
        if !is_visited[first] {
            let run: Vec<_> =
                std::iter::successors(Some(first), |at| Some(passes[*at].0)).take_while(can_collapse).collect();
            for at in &run {
                is_visited[*at] = true;
            }
            trunk.extend(run.iter().filter(|_| run.len() >= TRUNK_FRAMES_MIN).map(|at| *at as u32));
        }
    }
    trunk.sort_unstable();
    trunk
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rust_method_belongs_to_a_library_if_its_type_and_its_trait_do() {
        let table = [
            ("<tokio::Runtime>::block_on::<<shop::Cart as shop::Checkout>::total::{closure#0}>", true),
            ("<&mut tokio::time::Sleep as core::future::Future>::poll", true),
            ("<core::pin::Pin<<shop::Cart as shop::Checkout>::Output> as core::future::Future>::poll", true),
            ("<alloc::vec::Vec<shop::Item> as shop::Checkout>::total", false),
            ("<alloc::vec::Vec<fn() -> u8> as shop::Checkout>::total", false),
            ("<<std::thread::Builder>::spawn::{closure#1} as core::ops::function::FnOnce<()>>::call_once", true),
            ("<shop::Cart as core::fmt::Display>::fmt", false),
        ];
        for (function, expected) in table {
            assert_eq!(has_library_name(function), expected, "{function}");
        }
    }
}
