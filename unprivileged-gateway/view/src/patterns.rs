//! Groups log lines by their constant words, after Drain (He, Zhu, Zheng, Lyu: ICWS 2017).
//!
//! Words with a digit are always variable. Among the patterns with the same service, level, length and first word, a
//! line joins the most similar one if more than half of the constant words agree; the others become variable. Each
//! level is sampled separately, to about [`SAMPLE_MAX`] lines, so that rare errors are counted exactly among many other
//! lines. Each level has its own limit of patterns, and the newest lines are read first.
//!
//! Lines are counted in a second pass, each for the most specific pattern that covers it. That rule needs no state, so
//! a [`PatternFilter`] selects exactly the lines that were counted.

use crate::log_line::{Chunk, Line, LineGroup};
use api::{CoveredRange, LogPattern, PatternsResponse};
use model::sort::CompactSort;
use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

const SAMPLE_MAX: u64 = 20_000;
/// The maximum number of patterns of one level, and of one level of one service.
const PATTERNS_MAX: usize = 500;
const SERVICE_PATTERNS_MAX: usize = 200;
const WORDS_MAX: usize = 48;
const LINE_BYTES_MAX: usize = 1024;
const TREND_POINTS: usize = 24;
const VARIABLE: &str = "<*>";

/// Each word with the delimiter that follows it.
type Words<'a> = Vec<(&'a str, &'a str)>;

fn words(line: &str) -> Words<'_> {
    const DELIMITERS: [char; 5] = [' ', '\t', '=', '"', ','];
    let line = line[..line.floor_char_boundary(LINE_BYTES_MAX)].lines().next().unwrap_or_default();
    let split = line.split_inclusive(DELIMITERS).map(|part| part.split_at(part.trim_end_matches(DELIMITERS).len()));
    split
        .map(|(word, end)| (if word.bytes().any(|byte| byte.is_ascii_digit()) { VARIABLE } else { word }, end))
        .take(WORDS_MAX)
        .collect()
}

/// What the lines of a pattern have in common apart from its constant words: the service, the level, the number of
/// words and the first word.
type Shape<'a> = (&'a str, &'a str, usize, &'a str);

fn shape<'a>(group: &'a LineGroup, line: &Line, words: &Words<'a>) -> Shape<'a> {
    (&group.service, line.level, words.len(), words.first().map_or("", |(word, _)| word))
}

fn covers(pattern: &Words<'_>, line: &Words<'_>) -> bool {
    pattern.iter().zip(line).all(|((ours, _), (theirs, _))| *ours == VARIABLE || ours == theirs)
}

/// Whether some line is covered by both patterns.
fn overlap(one: &Words<'_>, other: &Words<'_>) -> bool {
    one.iter().zip(other).all(|((ours, _), (theirs, _))| ours == theirs || *ours == VARIABLE || *theirs == VARIABLE)
}

/// Returns the number of equal constant words, if it is enough for a match.
fn similarity(pattern: &Words<'_>, line: &Words<'_>) -> Option<usize> {
    let constant = line.iter().zip(pattern).filter(|((word, _), _)| !word.is_empty() && *word != VARIABLE);
    let equal = constant.clone().filter(|(ours, theirs)| ours == theirs).count();
    (2 * equal > constant.count()).then_some(equal)
}

/// Identifies a pattern by the positions of its constant words, and by a hash of those words and of its shape.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct PatternKey {
    constants: u64,
    hash: u64,
}

impl PatternKey {
    fn of(shape: Shape<'_>, pattern: &Words<'_>) -> PatternKey {
        let constants = pattern.iter().enumerate().filter(|(_, (word, _))| *word != VARIABLE);
        PatternKey::at(constants.map(|(at, _)| 1 << at).sum(), shape, pattern)
    }

    fn at(constants: u64, shape: Shape<'_>, words: &Words<'_>) -> PatternKey {
        let kept = words.iter().enumerate().filter(|(at, _)| constants >> at & 1 == 1).map(|(_, (word, _))| *word);
        PatternKey {
            constants,
            hash: BuildHasherDefault::<DefaultHasher>::new().hash_one((shape, kept.collect::<Vec<_>>())),
        }
    }
}

/// Selects the lines that a pattern covers and that no more specific one does. The first key is that of the pattern.
#[derive(Clone, Debug)]
pub struct PatternFilter(Vec<PatternKey>);

impl PatternFilter {
    /// Parses the `filter` of a [`LogPattern`], and returns `None` for anything else.
    pub fn parse(text: &str) -> Option<PatternFilter> {
        let key = |text: &str| {
            let (constants, hash) = text.split_once('-')?;
            Some(PatternKey {
                constants: u64::from_str_radix(constants, 16).ok()?,
                hash: u64::from_str_radix(hash, 16).ok()?,
            })
        };
        text.splitn(SERVICE_PATTERNS_MAX, '.').map(key).collect::<Option<_>>().map(PatternFilter)
    }

    fn to_text(&self) -> String {
        self.0.iter().map(|key| format!("{:x}-{:x}", key.constants, key.hash)).collect::<Vec<_>>().join(".")
    }

    pub(super) fn matches(&self, group: &LineGroup, line: &Line) -> bool {
        let words = words(&line.line);
        let is_covered = |key: &PatternKey| PatternKey::at(key.constants, shape(group, line, &words), &words) == *key;
        self.0.split_first().is_some_and(|(own, others)| is_covered(own) && !others.iter().any(is_covered))
    }
}

/// Returns the patterns of each shape, the most specific first.
fn learn<'a>(lines: impl Iterator<Item = (&'a LineGroup, &'a Line)>) -> HashMap<Shape<'a>, Vec<Words<'a>>> {
    let mut shapes: HashMap<Shape<'_>, Vec<Words<'_>>> = HashMap::new();
    let mut found: HashMap<(Option<&str>, &str), usize> = HashMap::new();
    for (group, line) in lines {
        let words = words(&line.line);
        let shape = shape(group, line, &words);
        let known = shapes.get_mut(&shape).map_or(&mut [][..], |known| known);
        if known.iter().any(|pattern| covers(pattern, &words)) {
            continue;
        }
        let similar = known.iter_mut().filter_map(|pattern| Some((similarity(pattern, &words)?, pattern)));
        if let Some((_, pattern)) = similar.max_by_key(|(equal, _)| *equal) {
            let different = pattern.iter_mut().zip(&words).filter(|(known, word)| known.0 != word.0);
            for (known, _) in different {
                known.0 = VARIABLE;
            }
            continue;
        }
        let limits = [((None, line.level), PATTERNS_MAX), ((Some(&*group.service), line.level), SERVICE_PATTERNS_MAX)];
        if limits.iter().all(|(key, max)| found.get(key).is_none_or(|count| count < max)) {
            for (key, _) in limits {
                *found.entry(key).or_default() += 1;
            }
            shapes.entry(shape).or_default().push(words);
        }
    }
    for patterns in shapes.values_mut() {
        patterns.compact_sort_by_key(|pattern| pattern.iter().filter(|(word, _)| *word == VARIABLE).count());
    }
    shapes
}

/// Returns the patterns of the lines that `passes` selects.
pub(super) fn patterns(
    chunks: &VecDeque<Arc<Chunk>>,
    range: CoveredRange,
    passes: impl Fn(&LineGroup, &Line) -> bool,
) -> PatternsResponse {
    let lines = chunks.iter().rev().flat_map(|chunk| chunk.lines.iter().rev().map(move |line| (chunk, line)));
    let lines = lines.filter(|(chunk, line)| passes(&chunk.group, line));
    let mut by_level: HashMap<&str, u64> = HashMap::new();
    for (_, line) in lines.clone() {
        *by_level.entry(line.level).or_default() += 1;
    }
    let weight = |line: &Line| by_level[line.level].div_ceil(SAMPLE_MAX);
    // Sampling is random because programs log in cycles, which would bias every Nth line.
    let mut random = fastrand::Rng::with_seed(1);
    let sample: Vec<_> = lines.filter(|(_, line)| random.u64(..weight(line)) == 0).collect();
    let shapes = learn(sample.iter().map(|(chunk, line)| (&*chunk.group, *line)));
    let mut rows = HashMap::<(Shape<'_>, usize), LogPattern>::new();
    let mut other = 0;
    for (chunk, line) in sample {
        let words = words(&line.line);
        let at_ms = chunk.received_at / 1_000_000;
        let shape = shape(&chunk.group, line, &words);
        let known = shapes.get(&shape).map_or(&[][..], |known| known);
        let Some(at) = known.iter().position(|pattern| covers(pattern, &words)) else {
            other += weight(line);
            continue;
        };
        let row = rows.entry((shape, at)).or_insert_with(|| empty_row(shape, &known[at], &known[..at]));
        let point =
            at_ms.saturating_sub(range.from_ms) * TREND_POINTS as u64 / (range.to_ms.saturating_sub(range.from_ms) + 1);
        row.trend[(point as usize).min(TREND_POINTS - 1)] += weight(line);
        row.count += weight(line);
        row.first_ms = row.first_ms.min(at_ms);
    }
    let mut patterns: Vec<LogPattern> = rows.into_values().collect();
    patterns.compact_sort_by(|a, b| {
        b.count.cmp(&a.count).then_with(|| (&a.pattern, &a.filter).cmp(&(&b.pattern, &b.filter)))
    });
    let sampled = by_level.values().any(|count| *count > SAMPLE_MAX);
    PatternsResponse { covers: range, matched: by_level.values().sum(), sampled, other, patterns }
}

fn empty_row(shape: Shape<'_>, pattern: &Words<'_>, preferred: &[Words<'_>]) -> LogPattern {
    let keys = std::iter::once(pattern).chain(preferred.iter().filter(|other| overlap(pattern, other)));
    LogPattern {
        pattern: pattern.iter().copied().flat_map(<[&str; 2]>::from).collect(),
        filter: PatternFilter(keys.map(|pattern| PatternKey::of(shape, pattern)).collect()).to_text(),
        service: shape.0.to_owned(),
        level: shape.1.to_owned(),
        count: 0,
        first_ms: u64::MAX,
        trend: vec![0; TREND_POINTS],
    }
}
