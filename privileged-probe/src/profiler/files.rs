//! A file with code: its segments, and the names of its functions.
//!
//! A descriptor is held only while a process runs the file, so a container's file system can be unmounted. Only names that were needed are cached.

use super::open::Key;
use super::shared::lock;
use crate::parser::{Function, Segment};
use std::collections::BTreeMap;
use std::fs::File;
use std::sync::{Arc, Mutex};

/// Most functions remembered for one file.
const FUNCTIONS_MAX: usize = 32_768;

/// What is known about names.
#[derive(Debug, Default)]
struct FunctionNames {
    /// Start to end and name, ELF virtual addresses.
    functions: BTreeMap<u64, (u64, Arc<str>)>,
    /// Its parser died: it is not parsed again.
    given_up: bool,
}

/// One executable or library.
#[derive(Debug)]
pub(super) struct Executable {
    /// Which file.
    pub(super) key: Key,
    /// Path as the first process saw it.
    pub(super) path: String,
    /// Hexadecimal, or empty.
    pub(super) build_id: String,
    /// Executable segments.
    pub(super) segments: Vec<Segment>,
    names: Mutex<FunctionNames>,
    file: Mutex<Option<Arc<File>>>,
}

impl Executable {
    pub(super) fn new(key: Key, path: String, build_id: &[u8], segments: Vec<Segment>, file: File) -> Executable {
        Executable {
            key,
            path,
            build_id: build_id.iter().map(|b| format!("{b:02x}")).collect(),
            segments,
            names: Mutex::default(),
            file: Mutex::new(Some(Arc::new(file))),
        }
    }

    /// For the names of a map file.
    pub(super) fn names_only(key: Key) -> Executable {
        let (names, file) = Default::default();
        Executable { key, path: String::new(), build_id: String::new(), segments: Vec::new(), names, file }
    }

    /// Last element of the path.
    pub(super) fn base(&self) -> &str {
        self.path.rsplit('/').next().filter(|b| !b.is_empty()).unwrap_or(&self.path)
    }

    /// Run-time address minus ELF address of a mapping that begins at `start` and shows the file from `offset` on.
    ///
    /// `None`: no executable segment of the file is shown there.
    pub(super) fn bias(&self, start: u64, end: u64, offset: u64) -> Option<u64> {
        // A mapping begins at a page, a segment need not: it covers the segment that overlaps what is shown.
        let shown_end = offset.saturating_add(end - start);
        let segment =
            self.segments.iter().find(|s| s.offset < shown_end && offset < s.offset.saturating_add(s.size))?;
        Some(start.wrapping_sub(segment.address.wrapping_add(offset).wrapping_sub(segment.offset)))
    }

    /// The open file, while a process runs it.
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
    }

    /// Name and start of the function around an ELF address, if it was requested already.
    pub(super) fn function(&self, address: u64) -> Option<(u64, Arc<str>)> {
        let names = lock(&self.names);
        // Functions may be nested (cold parts): the one that begins last wins, a few before it are looked at.
        names
            .functions
            .range(..=address)
            .rev()
            .take(4)
            .find(|(_, (end, _))| address < *end)
            .map(|(s, (_, n))| (*s, n.clone()))
    }

    /// Whether requesting names makes sense.
    pub(super) fn can_take_request(&self) -> bool {
        !lock(&self.names).given_up
    }

    /// Call when a parser died on this file.
    pub(super) fn disable_names(&self) {
        lock(&self.names).given_up = true;
    }

    /// Remembers an answer; a function without a name is called after its file and start.
    pub(super) fn add_functions(&self, functions: Vec<Function>) {
        let mut names = lock(&self.names);
        if names.functions.len() + functions.len() > FUNCTIONS_MAX {
            names.functions.clear();
        }
        for f in functions {
            let name = match f.name.is_empty() {
                true => format!("{}+{:#x}", self.base(), f.start),
                false => f.name,
            };
            names.functions.insert(f.start, (f.end, name.into()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn executable(segments: Vec<Segment>) -> Executable {
        let file = File::open("/dev/null").expect("null");
        Executable::new(Key::VDSO, "/usr/lib/libx.so".into(), &[0xab, 1], segments, file)
    }

    #[test]
    fn the_bias_comes_from_the_executed_segment_although_its_page_is_shared() {
        // lld: the code segment begins in the middle of a page that also ends the segment before it.
        let executable = executable(vec![Segment { offset: 0x1a40, size: 0x5000, address: 0x3a40 }]);
        assert_eq!(executable.bias(0x7f00_0000_2000, 0x7f00_0000_8000, 0x1000), Some(0x7f00_0000_2000 - 0x3000));
        assert_eq!(executable.bias(0x7f00_0000_2000, 0x7f00_0000_3000, 0x9000), None);
        assert_eq!(executable.build_id, "ab01");
    }

    #[test]
    fn a_function_without_a_name_is_called_after_its_file_and_start() {
        let executable = executable(vec![]);
        let f = |start, end, name: &str| Function { start, end, name: name.into() };
        executable.add_functions(vec![f(0x10, 0x20, "ten"), f(0x20, 0x30, ""), f(0x12, 0x14, "cold")]);
        let name = |a| executable.function(a).map(|(_, n)| n.to_string());
        assert_eq!(name(0x1f).as_deref(), Some("ten"));
        assert_eq!(name(0x13).as_deref(), Some("cold"));
        assert_eq!(name(0x15).as_deref(), Some("ten"));
        assert_eq!(name(0x20).as_deref(), Some("libx.so+0x20"));
        assert_eq!(name(0x30), None);
        assert_eq!(name(0xf), None);
    }
}
