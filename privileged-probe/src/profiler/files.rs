//! The segments and function names of an executable or library.
//!
//! The descriptor is held only while a process runs the file, and that of a debug file only until its next use, so that
//! a container's file system can be unmounted. Only requested names are cached. They are discarded when a debug file is
//! found.

use super::open::{FileIdentity, Opener};
use super::shared::lock;
use crate::parser::{Function, Segment, SourceLine};
use std::collections::{BTreeMap, HashSet};
use std::fs::File;
use std::sync::{Arc, Mutex};

/// The maximum number of cached functions per file.
const FUNCTIONS_MAX: usize = 32_768;

/// The functions that run at one address, innermost first. All but the last one were inlined.
pub(super) type Frames = Arc<[Frame]>;

#[derive(Debug)]
pub(super) struct Frame {
    pub(super) function: Arc<str>,
    pub(super) has_symbol: bool,
    /// The source file and the line, if the file has lines.
    pub(super) source: Option<(Arc<str>, u32)>,
}

#[derive(Debug, Default)]
struct FunctionNames {
    /// Maps a function's start to its end and frames. The addresses are ELF virtual addresses.
    functions: BTreeMap<u64, (u64, Frames)>,
    /// The interned strings of `functions`.
    texts: HashSet<Arc<str>>,
    /// The debug file that was asked for all of `functions` that have no symbol.
    debug_file: Option<FileIdentity>,
    /// Whether parsing failed, in which case it is not retried.
    has_failed: bool,
}

impl FunctionNames {
    fn intern(&mut self, text: &str) -> Arc<str> {
        self.texts.get(text).cloned().unwrap_or_else(|| {
            let text: Arc<str> = text.into();
            self.texts.insert(text.clone());
            text
        })
    }
}

/// One executable or library.
#[derive(Debug)]
pub(super) struct Executable {
    pub(super) key: FileIdentity,
    /// The path as the first process that mapped the file saw it.
    pub(super) path: String,
    /// The build ID in hexadecimal, or an empty string.
    pub(super) build_id: String,
    pub(super) segments: Vec<Segment>,
    names: Mutex<FunctionNames>,
    file: Mutex<Option<Arc<File>>>,
    debug_file: Mutex<Option<(Arc<File>, FileIdentity)>>,
}

impl Executable {
    pub(super) fn new(
        key: FileIdentity,
        path: String,
        build_id: &[u8],
        segments: Vec<Segment>,
        file: File,
    ) -> Executable {
        Executable {
            key,
            path,
            build_id: build_id.iter().map(|b| format!("{b:02x}")).collect(),
            segments,
            names: Mutex::default(),
            file: Mutex::new(Some(Arc::new(file))),
            debug_file: Mutex::default(),
        }
    }

    /// Creates an entry that holds only the names from a perf map.
    pub(super) fn names_only(key: FileIdentity) -> Executable {
        let (names, file, debug_file) = Default::default();
        Executable { key, path: String::new(), build_id: String::new(), segments: Vec::new(), names, file, debug_file }
    }

    /// Returns the last component of the path.
    pub(super) fn base(&self) -> &str {
        self.path.rsplit('/').next().filter(|b| !b.is_empty()).unwrap_or(&self.path)
    }

    /// Returns the load bias (run-time address minus ELF address) of the mapping from `start` to `end` at file offset
    /// `offset`, or `None` if it contains no executable segment.
    pub(super) fn bias(&self, start: u64, end: u64, offset: u64) -> Option<u64> {
        // A mapping starts at a page boundary but a segment need not, so look for the segment that overlaps it.
        let shown_end = offset.saturating_add(end - start);
        let segment =
            self.segments.iter().find(|s| s.offset < shown_end && offset < s.offset.saturating_add(s.size))?;
        Some(start.wrapping_sub(segment.address.wrapping_add(offset).wrapping_sub(segment.offset)))
    }

    /// Returns the open file, or `None` if no process runs it.
    pub(super) fn file(&self) -> Option<Arc<File>> {
        lock(&self.file).clone()
    }

    /// Call when a process runs the file again.
    pub(super) fn reopen(&self, file: File) {
        lock(&self.file).get_or_insert_with(|| Arc::new(file));
    }

    /// Call when no process runs the file.
    pub(super) fn close(&self) {
        *lock(&self.file) = None;
        self.close_debug_file();
    }

    pub(super) fn close_debug_file(&self) {
        *lock(&self.debug_file) = None;
    }

    /// Returns the number of descriptors that are held.
    pub(super) fn open_files(&self) -> usize {
        usize::from(lock(&self.file).is_some()) + usize::from(lock(&self.debug_file).is_some())
    }

    /// Whether the file may have a debug file, and none is held.
    pub(super) fn lacks_debug_file(&self) -> bool {
        // All containers share the vDSO's names, so no container may supply them.
        !self.build_id.is_empty() && self.key != FileIdentity::VDSO && lock(&self.debug_file).is_none()
    }

    /// Looks for the debug file in the root of a process that runs the file.
    pub(super) fn find_debug_file(&self, opener: &Opener) {
        let Some((prefix, name)) = self.build_id.split_at_checked(2).filter(|_| self.lacks_debug_file()) else {
            return;
        };
        let path = format!("/usr/lib/debug/.build-id/{prefix}/{name}.debug");
        if let Ok((file, key)) = opener.open_path(path.as_bytes()) {
            *lock(&self.debug_file) = Some((Arc::new(file), key));
        }
    }

    /// Takes the debug file for one use. Cached names that it may improve are discarded.
    pub(super) fn take_debug_file(&self) -> Option<Arc<File>> {
        let (debug_file, key) = lock(&self.debug_file).take().unzip();
        let mut names = lock(&self.names);
        if key.is_some() && key != names.debug_file {
            names.functions.clear();
        }
        names.debug_file = key;
        debug_file
    }

    /// Returns the cached frames of an ELF address.
    pub(super) fn frames(&self, address: u64) -> Option<Frames> {
        let names = lock(&self.names);
        // Functions may be nested (cold parts), so check the last few that start before the address. The latest start
        // wins.
        names
            .functions
            .range(..=address)
            .rev()
            .take(4)
            .find(|(_, (end, _))| address < *end)
            .map(|(_, (_, frames))| frames.clone())
    }

    /// Returns whether names may still be requested for this file.
    pub(super) fn can_take_request(&self) -> bool {
        !lock(&self.names).has_failed
    }

    /// Stops requesting names. Call it when parsing this file has failed.
    pub(super) fn disable_names(&self) {
        lock(&self.names).has_failed = true;
    }

    /// Caches the functions of a reply. A function without a symbol is named `file+0xstart`.
    pub(super) fn add_functions(&self, functions: Vec<Function>) {
        let mut names = lock(&self.names);
        if names.functions.len() + functions.len() > FUNCTIONS_MAX {
            names.functions.clear();
            names.texts.clear();
        }
        for f in functions {
            let frames: Frames = if f.lines.is_empty() {
                let has_symbol = !f.name.is_empty();
                let name = if f.name.is_empty() { format!("{}+{:#x}", self.base(), f.start) } else { f.name };
                [Frame { function: names.intern(&name), has_symbol, source: None }].into()
            } else {
                let frame = |line: &SourceLine| Frame {
                    function: names.intern(&line.function),
                    has_symbol: true,
                    source: Some((names.intern(&line.file), line.line)),
                };
                f.lines.iter().map(frame).collect()
            };
            names.functions.insert(f.start, (f.end, frames));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn executable(segments: Vec<Segment>) -> Executable {
        let file = File::open("/dev/null").expect("open the file");
        Executable::new(FileIdentity::VDSO, "/usr/lib/libx.so".into(), &[0xab, 1], segments, file)
    }

    #[test]
    fn the_bias_comes_from_the_executable_segment_although_its_page_is_shared() {
        // With lld, the code segment starts in the middle of a page that it shares with the previous segment.
        let executable = executable(vec![Segment { offset: 0x1a40, size: 0x5000, address: 0x3a40 }]);
        assert_eq!(executable.bias(0x7f00_0000_2000, 0x7f00_0000_8000, 0x1000), Some(0x7f00_0000_2000 - 0x3000));
        assert_eq!(executable.bias(0x7f00_0000_2000, 0x7f00_0000_3000, 0x9000), None);
        assert_eq!(executable.build_id, "ab01");
    }

    #[test]
    fn a_function_without_a_name_is_named_after_its_file_and_start() {
        let executable = executable(vec![]);
        let f = Function::new;
        executable.add_functions(vec![f(0x10, 0x20, "ten"), f(0x20, 0x30, ""), f(0x12, 0x14, "cold")]);
        let name = |a| executable.frames(a).map(|frames| frames[0].function.to_string());
        assert_eq!(name(0x1f).as_deref(), Some("ten"));
        assert_eq!(name(0x13).as_deref(), Some("cold"));
        assert_eq!(name(0x15).as_deref(), Some("ten"));
        assert_eq!(name(0x20).as_deref(), Some("libx.so+0x20"));
        assert_eq!(name(0x30), None);
        assert_eq!(name(0xf), None);
    }
}
