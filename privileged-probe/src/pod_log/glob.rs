//! Glob patterns for log files, matched one path component at a time.
//!
//! `*` matches any run of characters, `?` one character, and `[a-z]` or `[!a-z]` one character of a set. None matches
//! `/`. A component `**` matches any number of directories, and `{a,b}` stands for one pattern per alternative.
//! Wildcards match a leading dot only in an [`Exclusion`]. The longest prefix without a wildcard is the root beneath
//! which files are opened. Matching a path takes time proportional to its length times that of the pattern.

use std::path::PathBuf;
use thiserror::Error;

/// The maximum number of levels below the root.
const LEVELS_MAX: usize = 16;
/// The maximum number of levels of an exclusion. A [`LevelSet`] needs one more bit, and so does a trailing `**`.
const EXCLUSION_LEVELS_MAX: usize = 62;
/// The maximum number of patterns that braces may stand for.
const ALTERNATIVES_MAX: usize = 256;
const ANY_DEPTH: &[u8] = b"**";

/// The reason why a pattern is rejected. Each message quotes the pattern.
#[derive(Debug, Error, PartialEq, Eq)]
pub enum GlobError {
    #[error("{pattern:?} is not an absolute path; it must begin with /")]
    NotAbsolute { pattern: String },
    #[error("{pattern:?} has no file name, or has more than {LEVELS_MAX} levels from its first wildcard on")]
    Levels { pattern: String },
    #[error("{pattern:?} must begin with / or **/, or be a pattern for the file name alone")]
    ExclusionStart { pattern: String },
    #[error("{pattern:?} has no file name, or has more than {EXCLUSION_LEVELS_MAX} levels")]
    ExclusionLevels { pattern: String },
    /// A component of the path is `.` or `..`.
    #[error("{pattern:?} contains {component:?}, which is not supported; write the path without it")]
    DotComponent { pattern: String, component: String },
    #[error("{pattern:?} stands for more than {ALTERNATIVES_MAX} patterns; use wildcards instead")]
    TooManyAlternatives { pattern: String },
}

/// One pattern for each level of a path. The last one matches files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Levels {
    levels: Vec<Vec<u8>>,
    matches_hidden: bool,
}

/// The set of levels that the next name of a path may match. The bit after the last level marks a complete match.
///
/// For `app/**/*.log`, the set begins as {0}. It is {1, 2} after `app` and after `app/old`, because `**` may match the
/// next name or nothing. After `app/old/a.log` it is {1, 2, 3}, which is a match.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LevelSet(u64);

impl Levels {
    fn new(names: &[&str], matches_hidden: bool) -> Levels {
        let mut levels: Vec<Vec<u8>> = names.iter().map(|name| name.as_bytes().to_vec()).collect();
        // A trailing `**` stands for `**/*`.
        if names.last() == Some(&"**") {
            levels.push(b"*".to_vec());
        }
        Levels { levels, matches_hidden }
    }

    pub(super) fn text(&self) -> Vec<u8> {
        self.levels.join(&b'/')
    }

    pub(super) fn is_recursive(&self) -> bool {
        self.levels.iter().any(|level| level == ANY_DEPTH)
    }

    /// Returns the state after the components of `path`.
    pub(super) fn after(&self, path: &[u8]) -> LevelSet {
        let names = path.split(|b| *b == b'/').filter(|name| !name.is_empty());
        let first_level = 1;
        names.fold(self.with_skips(first_level), |state, name| self.step(state, name))
    }

    /// Returns the state after one more component of a path.
    pub(super) fn step(&self, state: LevelSet, name: &[u8]) -> LevelSet {
        let matches = if self.matches_hidden { matches_name } else { matches_unless_hidden };
        let mut next = 0;
        for (at, level) in self.levels.iter().enumerate() {
            if state.0 & (1 << at) != 0 && matches(level, name) {
                // A `**` may match the next name too.
                let next_level = if level == ANY_DEPTH { at } else { at + 1 };
                next |= 1 << next_level;
            }
        }
        self.with_skips(next)
    }

    /// Adds the levels that follow a `**`, which may match no directory at all.
    fn with_skips(&self, mut bits: u64) -> LevelSet {
        for (at, level) in self.levels.iter().enumerate() {
            if level == ANY_DEPTH && bits & (1 << at) != 0 {
                bits |= 1 << (at + 1);
            }
        }
        LevelSet(bits)
    }

    /// Returns whether a file at this state matches.
    pub(super) fn is_match(&self, state: LevelSet) -> bool {
        state.0 >> self.levels.len() != 0
    }

    /// Returns whether a directory at this state may contain a match.
    pub(super) fn may_contain(&self, state: LevelSet) -> bool {
        state.0 & ((1 << self.levels.len()) - 1) != 0
    }
}

/// A pattern of files to read, without braces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Glob {
    /// The longest leading directory without a wildcard.
    pub(super) root: PathBuf,
    pub(super) levels: Levels,
    /// Whether this is the reading in which braces are ordinary characters. Its root is not expected to exist.
    pub(super) has_literal_braces: bool,
}

impl Glob {
    /// Parses a pattern into its alternatives.
    pub(super) fn parse(pattern: &str) -> Result<Vec<Glob>, GlobError> {
        if !pattern.starts_with('/') {
            return Err(GlobError::NotAbsolute { pattern: pattern.to_owned() });
        }
        let alternatives = expand(pattern)?;
        let mut globs = Vec::new();
        for text in &alternatives {
            globs.push(Glob::parse_alternative(text, pattern)?);
        }
        // Files whose names contain the braces match too.
        if alternatives != [pattern] {
            globs.push(Glob { has_literal_braces: true, ..Glob::parse_alternative(pattern, pattern)? });
        }
        Ok(globs)
    }

    fn parse_alternative(text: &str, pattern: &str) -> Result<Glob, GlobError> {
        let names = names_of(text, pattern)?;
        let fixed = names.iter().take_while(|name| !name.contains(['*', '?', '['])).count();
        // The last level is the file name, so it never belongs to the root.
        let (fixed, levels) = names.split_at(fixed.min(names.len().saturating_sub(1)));
        if levels.is_empty() || levels.len() > LEVELS_MAX {
            return Err(GlobError::Levels { pattern: pattern.to_owned() });
        }
        let root = fixed.iter().fold(PathBuf::from("/"), |path, name| path.join(name));
        let matches_hidden = false;
        Ok(Glob { root, levels: Levels::new(levels, matches_hidden), has_literal_braces: false })
    }
}

/// A pattern of files to skip, which is compared with absolute paths.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exclusion {
    /// The pattern as it was written.
    pub(crate) pattern: String,
    alternatives: Vec<Levels>,
}

impl Exclusion {
    /// Parses an absolute pattern, one that begins with `**/`, or one for the file name alone.
    pub fn parse(pattern: &str) -> Result<Exclusion, GlobError> {
        let mut alternatives = Vec::new();
        for text in &expand(pattern)? {
            let is_name = !text.is_empty() && !text.contains('/');
            if !(is_name || text.starts_with('/') || text.starts_with("**/")) {
                return Err(GlobError::ExclusionStart { pattern: pattern.to_owned() });
            }

            let mut names = names_of(text, pattern)?;
            if is_name {
                names.insert(0, "**");
            }
            if names.is_empty() || names.len() > EXCLUSION_LEVELS_MAX {
                return Err(GlobError::ExclusionLevels { pattern: pattern.to_owned() });
            }
            let matches_hidden = true;
            alternatives.push(Levels::new(&names, matches_hidden));
        }
        Ok(Exclusion { pattern: pattern.to_owned(), alternatives })
    }

    pub(super) fn covers_file(&self, path: &[u8]) -> bool {
        self.alternatives.iter().any(|levels| levels.is_match(levels.after(path)))
    }

    /// Returns whether everything below a directory is skipped, so that it need not be listed.
    pub(super) fn covers_directory(&self, path: &[u8]) -> bool {
        self.alternatives.iter().any(|levels| match &levels.levels[..] {
            // The pattern ends in `**/*`, and the directory has reached that `**`.
            [before @ .., depth, name] if depth == ANY_DEPTH && name == b"*" => {
                levels.after(path).0 & (1 << before.len()) != 0
            }
            _ => false,
        })
    }
}

/// Splits an alternative of `pattern` into its components.
fn names_of<'a>(text: &'a str, pattern: &str) -> Result<Vec<&'a str>, GlobError> {
    let names: Vec<&str> = text.split('/').filter(|name| !name.is_empty()).collect();
    match names.iter().find(|name| matches!(**name, "." | "..")) {
        Some(bad) => Err(GlobError::DotComponent { pattern: pattern.to_owned(), component: (*bad).to_owned() }),
        None => Ok(names),
    }
}

/// Returns the index of the brace that closes the one at the start of `text`.
fn closing_brace(text: &[u8]) -> Option<usize> {
    let mut depth = 0;
    for (at, byte) in text.iter().enumerate() {
        match byte {
            b'{' => depth += 1,
            b'}' => depth -= 1,
            _ => {}
        }
        if depth == 0 {
            return Some(at);
        }
    }
    None
}

/// Splits a text at the commas that are not within a pair of braces.
pub fn split_at_commas(text: &str) -> Vec<&str> {
    let mut parts = Vec::new();
    let mut from = 0;
    let mut at = 0;
    while let Some(byte) = text.as_bytes().get(at) {
        match byte {
            b'{' => at += closing_brace(&text.as_bytes()[at..]).unwrap_or(0),
            b',' => {
                parts.push(&text[from..at]);
                from = at + 1;
            }
            _ => {}
        }
        at += 1;
    }
    parts.push(&text[from..]);
    parts
}

/// Returns the patterns that the braces stand for. Braces without a comma or a partner are ordinary characters.
fn expand(pattern: &str) -> Result<Vec<String>, GlobError> {
    let mut done = Vec::new();
    let mut pending = vec![pattern.to_owned()];
    while let Some(text) = pending.pop() {
        let group = text.match_indices('{').find_map(|(open, _)| {
            let close = open + closing_brace(&text.as_bytes()[open..])?;
            let parts = split_at_commas(&text[open + 1..close]);
            if parts.len() > 1 { Some((open, close, parts)) } else { None }
        });
        match group {
            Some((open, close, parts)) => {
                pending.extend(parts.iter().rev().map(|part| [&text[..open], part, &text[close + 1..]].concat()));
            }
            None => done.push(text.clone()),
        }
        if done.len() + pending.len() > ALTERNATIVES_MAX {
            return Err(GlobError::TooManyAlternatives { pattern: pattern.to_owned() });
        }
    }
    Ok(done)
}

/// Returns whether a name matches a pattern. A leading dot must be written out.
fn matches_unless_hidden(pattern: &[u8], name: &[u8]) -> bool {
    (name.first() != Some(&b'.') || pattern.first() == Some(&b'.')) && matches_name(pattern, name)
}

/// Returns whether a name matches a pattern. The time is at most proportional to the product of both lengths.
fn matches_name(pattern: &[u8], name: &[u8]) -> bool {
    let mut pattern_at = 0;
    let mut name_at = 0;
    // The backtracking point: the pattern index after the last star, and the name index at which matching resumed.
    let mut star: Option<(usize, usize)> = None;
    while name_at < name.len() {
        if pattern.get(pattern_at) == Some(&b'*') {
            pattern_at += 1;
            star = Some((pattern_at, name_at));
        } else if let Some(len) = match_element(&pattern[pattern_at..], name[name_at]) {
            pattern_at += len;
            name_at += 1;
        } else if let Some((after_star, resumed_at)) = star {
            // Let the last star match one more character, and retry from there.
            pattern_at = after_star;
            name_at = resumed_at + 1;
            star = Some((pattern_at, name_at));
        } else {
            return false;
        }
    }
    pattern[pattern_at..].iter().all(|&c| c == b'*')
}

/// Returns the length of the set, `?` or ordinary character at the start of `pattern`, if it matches `byte`.
fn match_element(pattern: &[u8], byte: u8) -> Option<usize> {
    let first = *pattern.first()?;
    if first == b'['
        && let Some((len, is_match)) = match_set(pattern, byte)
    {
        return is_match.then_some(len);
    }
    if first == b'?' || first == byte { Some(1) } else { None }
}

/// Returns the length of the set at the start of `pattern` and whether it matches `c`, or `None` if the bracket is not
/// closed.
fn match_set(pattern: &[u8], c: u8) -> Option<(usize, bool)> {
    let negated = matches!(pattern.get(1), Some(b'!' | b'^'));
    let from = if negated { 2 } else { 1 };
    // The first character belongs to the set even if it is `]`.
    let end = pattern.iter().skip(from + 1).position(|&c| c == b']')? + from + 1;
    let inside = &pattern[from..end];
    let mut hit = false;
    let mut i = 0;
    while let Some(&first) = inside.get(i) {
        match (inside.get(i + 1), inside.get(i + 2)) {
            (Some(b'-'), Some(&last)) => {
                hit |= (first..=last).contains(&c);
                i += 3;
            }
            _ => {
                hit |= first == c;
                i += 1;
            }
        }
    }
    Some((end + 1, hit != negated))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn names_match_as_in_a_shell() {
        let table: [(&str, &str, bool); 20] = [
            ("*", "a", true),
            ("*", "", true),
            ("*", ".a", false),
            (".*", ".a", true),
            ("*.log", "a.log", true),
            ("*.log", "a.log.1", false),
            ("*.log*", "a.log.1", true),
            ("a*b*c", "aXbXbXc", true),
            ("a*b*c", "aXbXbX", false),
            ("?", "a", true),
            ("?", "", false),
            ("[ab]", "b", true),
            ("[a-c]x", "bx", true),
            ("[!a-c]x", "bx", false),
            ("[!a-c]x", "dx", true),
            ("[]a]", "]", true),
            ("[a", "[a", true),
            ("syslog", "syslog", true),
            ("syslog", "syslog.1", false),
            ("**", "abc", true),
        ];
        for (pattern, name, expected) in table {
            assert_eq!(matches_unless_hidden(pattern.as_bytes(), name.as_bytes()), expected, "{pattern} {name}");
        }
    }

    #[test]
    fn the_longest_fixed_directory_is_the_root() {
        let of = |pattern| Glob::parse(pattern).map(|g| (g[0].root.display().to_string(), g[0].levels.levels.len()));
        assert_eq!(of("/var/log/syslog"), Ok(("/var/log".into(), 1)));
        assert_eq!(of("/var/log/*/x/*.log"), Ok(("/var/log".into(), 3)));
        assert_eq!(of("/*"), Ok(("/".into(), 1)));
        for bad in ["var/log/x", "/a/../b", "/", "/./a", "/a/{b,..}/c", &"/{a,b}".repeat(9)] {
            assert!(Glob::parse(bad).is_err_and(|e| e.to_string().contains(bad)), "{bad}");
        }
    }

    #[test]
    fn two_stars_match_any_depth_and_braces_any_alternative() {
        let table = [
            ("/srv/**/*.log", "/srv/a.log", true),
            ("/srv/**/*.log", "/srv/a/b/c.log", true),
            ("/srv/**/*.log", "/srv/.git/c.log", false),
            ("/srv/**/*.log", "/srv/a.log/c", false),
            ("/srv/**/log/**/x", "/srv/a/log/log/b/x", true),
            ("/srv/**/**/x", "/srv/x", true),
            ("/srv/**", "/srv/a/b", true),
            ("/srv/**.log", "/srv/a/b.log", false),
            ("/log/{syslog,messages,*.log}", "/log/messages", true),
            ("/log/{syslog,messages,*.log}", "/log/syslog.1", false),
            ("/{a/b,c{d,e}}/x{,.1}", "/ce/x.1", true),
            ("/{a/b,c{d,e}}/x{,.1}", "/a/b/x", true),
            ("/log/{a,b}", "/log/{a,b}", true),
            ("/log/{a}", "/log/{a}", true),
            ("/log/{a}", "/log/a", false),
            ("/log/{a,b", "/log/{a,b", true),
        ];
        for (pattern, path, expected) in table {
            let is_match =
                Glob::parse(pattern).expect("parse the pattern").iter().any(|Glob { root, levels, .. }| {
                    let below = std::path::Path::new(path).strip_prefix(root);
                    below.is_ok_and(|below| levels.is_match(levels.after(below.as_os_str().as_encoded_bytes())))
                });
            assert_eq!(is_match, expected, "{pattern} {path}");
        }
    }

    #[test]
    fn an_exclusion_covers_files_and_with_two_stars_whole_directories() {
        let table = [
            ("/log/{debug,trace}*.log", "/log/trace1.log", true, false),
            ("/log/{debug,trace}*.log", "/log/main.log", false, false),
            ("*.gz", "/log/.old/a.gz", true, false),
            ("/log/*", "/log/app", true, false),
            ("/log/*", "/log/app/a.log", false, false),
            ("**/tmp/**", "/log/tmp", false, true),
            ("**/tmp/**", "/log/tmp/a/b", true, true),
        ];
        for (pattern, path, file, directory) in table {
            let exclusion = Exclusion::parse(pattern).expect("parse the pattern");
            let bytes = path.as_bytes();
            let covers = (exclusion.covers_file(bytes), exclusion.covers_directory(bytes));
            assert_eq!(covers, (file, directory), "{pattern} {path}");
        }
        for bad in ["", "log/*.gz", "/", "/a/../b"] {
            assert!(Exclusion::parse(bad).is_err_and(|e| e.to_string().contains(bad)), "{bad}");
        }
    }

    proptest! {
        #[test]
        fn matching_terminates_for_any_input(pattern in "[ab*?\\[\\]!-]{0,12}", name in "[ab\\[\\]-]{0,24}") {
            let _ = matches_unless_hidden(pattern.as_bytes(), name.as_bytes());
        }

        #[test]
        fn a_name_matches_itself_and_any_star(name in "[a-z][a-z.]{0,12}", cut in any::<prop::sample::Index>()) {
            let (start, end) = name.split_at(cut.index(name.len() + 1));
            prop_assert!(matches_unless_hidden(name.as_bytes(), name.as_bytes()));
            let starred = format!("{start}*{end}");
            prop_assert!(matches_unless_hidden(starred.as_bytes(), name.as_bytes()), "{}", starred);
        }
    }
}
