//! Reads the mappings of a process from `/proc/PID/maps`.
//!
//! The process controls the paths, so malformed lines are skipped and sizes are limited. The file is read again when
//! unwinding stops with `NoMapping`.

use std::io::{self, BufRead, Read};

/// The maximum length of a line. A path has at most 4096 bytes, and each newline in it is escaped to four.
const LINE_BYTES_MAX: u64 = 32 * 1024;
const LINES_MAX: usize = 100_000;
/// The end of the user address space. The kernel's vsyscall page lies above it.
const USER_END: u64 = 1 << 56;
/// The path of the memory into which .NET compiles code, unless its W^X protection is turned off.
pub(super) const DOTNET_CODE: &str = "/memfd:doublemapper";

/// One mapping.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Mapped {
    pub(super) start: u64,
    /// The first address after the mapping.
    pub(super) end: u64,
    /// The offset in the file.
    pub(super) offset: u64,
    /// The inode, or 0 for an anonymous mapping.
    pub(super) inode: u64,
    /// The major and minor device number.
    pub(super) device: (u32, u32),
    /// The path as the process sees it, `[vdso]`, or empty for an anonymous mapping.
    pub(super) path: Vec<u8>,
    /// Whether the file was deleted or replaced.
    pub(super) deleted: bool,
}

/// Returns the executable mappings in address order. It adds the beginning of each .NET assembly, because those without
/// precompiled code are not executable, but hold the names of methods.
pub(super) fn executable(text: impl BufRead) -> io::Result<Vec<Mapped>> {
    read(text, |flags, offset, path| flags.contains('x') || offset == 0 && is_assembly(path))
}

pub(super) fn is_assembly(path: &[u8]) -> bool {
    path.ends_with(b".dll")
}

/// Returns the readable, private mappings of files in address order.
pub(super) fn private_files(text: impl BufRead) -> io::Result<Vec<Mapped>> {
    read(text, |flags, _, path| flags.starts_with('r') && flags.ends_with('p') && path.starts_with(b"/"))
}

/// Decides by a mapping's flags, offset and path whether it is returned.
type Filter = fn(&str, u64, &[u8]) -> bool;

fn read(mut text: impl BufRead, is_wanted: Filter) -> io::Result<Vec<Mapped>> {
    let mut out = Vec::new();
    let mut line = Vec::new();
    for _ in 0..LINES_MAX {
        line.clear();
        if (&mut text).take(LINE_BYTES_MAX).read_until(b'\n', &mut line)? == 0 {
            break;
        }
        if let Some(mapped) = parse(line.strip_suffix(b"\n").unwrap_or(&line), is_wanted) {
            join(&mut out, mapped);
        }
    }
    Ok(out)
}

/// Appends a mapping, and merges adjacent anonymous mappings (JIT-compiled code) into one.
fn join(out: &mut Vec<Mapped>, new: Mapped) {
    match out.last_mut() {
        Some(last) if last.path.is_empty() && new.path.is_empty() && last.end == new.start => last.end = new.end,
        _ => out.push(new),
    }
}

fn parse(line: &[u8], is_wanted: Filter) -> Option<Mapped> {
    let mut rest = line;
    let mut field = || {
        let end = rest.iter().position(|b| *b == b' ').unwrap_or(rest.len());
        let (now, later) = rest.split_at(end);
        rest = later.strip_prefix(b" ").unwrap_or(later);
        std::str::from_utf8(now).ok()
    };
    let (start, end) = field()?.split_once('-')?;
    let flags = field()?;
    let offset = u64::from_str_radix(field()?, 16).ok()?;
    let (major, minor) = field()?.split_once(':')?;
    let inode = field()?.parse().ok()?;
    let start = u64::from_str_radix(start, 16).ok()?;
    let end = u64::from_str_radix(end, 16).ok()?;
    let path = rest.trim_ascii_start();
    let (path, deleted) = match path.strip_suffix(b" (deleted)") {
        Some(path) => (path, true),
        None => (path, false),
    };
    if !is_wanted(flags, offset, path) || start >= end || end > USER_END {
        return None;
    }

    let device = (u32::from_str_radix(major, 16).ok()?, u32::from_str_radix(minor, 16).ok()?);
    Some(Mapped { start, end, offset, inode, device, path: unescape(path), deleted })
}

/// Decodes `\012` to a newline, which is the only character that the kernel escapes in these paths.
fn unescape(path: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(path.len());
    let mut rest = path;
    while let Some((first, later)) = rest.split_first() {
        rest = match rest.strip_prefix(b"\\012") {
            Some(behind) => {
                out.push(b'\n');
                behind
            }
            None => {
                out.push(*first);
                later
            }
        };
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_executable_mappings_are_returned_and_unusual_paths_are_preserved() {
        let text = b"55d0-55e0 r--p 00000000 08:01 7   /usr/bin/a\n\
            1000-2000 r-xp 00003000 fd:1a 99                         /opt/my app\\012x (deleted)\n\
            7f00-7f10 r-xp 00000000 00:00 0 \n\
            7f10-7f20 rwxp 00000000 00:00 0 \n\
            8000-9000 r-xp 00000000 00:00 0                          [vdso]\n\
            ffffffffff600000-ffffffffff601000 --xp 00000000 00:00 0  [vsyscall]\n\
            rubbish\n\xff\xfe-1 r-xp\n9-8 r-xp 0 0:0 0\n";
        let got = executable(&text[..]).expect("parse the mappings");
        assert_eq!(got.len(), 3, "{got:?}");
        assert_eq!(
            got[0],
            Mapped {
                start: 0x1000,
                end: 0x2000,
                offset: 0x3000,
                inode: 99,
                device: (0xfd, 0x1a),
                path: b"/opt/my app\nx".to_vec(),
                deleted: true
            }
        );
        assert_eq!((got[1].start, got[1].end, got[1].path.is_empty()), (0x7f00, 0x7f20, true));
        assert_eq!(got[2].path, b"[vdso]");
    }

    #[test]
    fn this_process_has_code_in_its_own_file() {
        let file = std::fs::File::open("/proc/self/maps").expect("open the file");
        let got = executable(std::io::BufReader::new(file)).expect("parse the mappings");
        let exe = std::fs::read_link("/proc/self/exe").expect("read the symlink");
        assert!(got.iter().any(|m| m.path == exe.as_os_str().as_encoded_bytes()));
        assert!(got.is_sorted_by(|a, b| a.end <= b.start));
    }
}
