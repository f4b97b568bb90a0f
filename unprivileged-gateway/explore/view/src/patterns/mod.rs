//! Groups log lines by the constant [`mod@words`] of their messages, after Drain (He, Zhu, Zheng, Lyu: ICWS 2017).
//!
//! Among the patterns with the same service, level, length and first word, a line joins the most similar one if more
//! than half of the constant words agree; the others become variable. A frequent text keeps its own pattern. Each level
//! has its own limit of patterns, so that rare errors are never displaced.
//!
//! A node counts its lines by their text without the words that have a digit. The asking node adds up those counts and
//! only then finds the patterns, so the result does not depend on which node holds a line. Each text counts for the
//! most specific pattern that covers it. That rule needs no state, so a [`PatternFilter`] selects exactly the lines
//! that were counted. Limitation: above [`TEXTS_BYTES_MAX`] of different texts, a node finds patterns by itself, and
//! the counts become estimates.

mod words;

pub(crate) use words::start_of;
pub use words::{literal, regex_of};

use crate::grid::{Grid, add_columns};
use crate::instance::NAME_BYTES_MAX;
use crate::value::head;
use api::{CoveredRange, LogPattern, PatternsResponse};
use expression::{Arena, Field, Record};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use words::{CUT, VARIABLE, Word, words};

const TEXTS_BYTES_MAX: usize = 3 << 20;
/// The estimated size of a text's counts.
const ROW_BYTES: usize = 300;
/// The maximum number of patterns of one level, and of one level of one service.
const PATTERNS_MAX: usize = 500;
const SERVICE_PATTERNS_MAX: usize = 200;
/// A text is frequent if it has this many lines, and this fraction of the lines of its service and level.
const FREQUENT_LINES_MIN: u64 = 10;
const FREQUENT_DIVISOR: u64 = 20;
/// More frequent texts of one shape than this probably differ in a value, such as a customer, so they may be merged.
const FREQUENT_TEXTS_MAX: usize = 2;
pub const TREND_POINTS: usize = 24;

/// The service and the level of a line. Only lines in which they agree share a pattern.
#[derive(Clone, Copy)]
pub(crate) struct LineShape<'a> {
    pub(crate) service: &'a str,
    pub(crate) level: &'a str,
}

type Words<'a> = Vec<Word<'a>>;

/// Passes the message of a line.
pub(crate) fn with_message<T>(line: &dyn Record, then: impl FnOnce(&str) -> T) -> T {
    let arena = Arena::default();
    let message =
        logs::message::of(line.field(Field::Body, &arena).and_then(|it| it.to_text(&arena)).unwrap_or_default());

    // The lossy conversion is several times slower, even for valid text.
    match str::from_utf8(&message) {
        Ok(message) => then(message),
        Err(_) => then(&String::from_utf8_lossy(&message)),
    }
}

/// Passes the message of a line, after the type of its exception. Lines with different first words are never merged.
fn with_exception<T>(line: &dyn Record, level: &str, then: impl FnOnce(&str) -> T) -> T {
    let arena = Arena::default();
    if !matches!(level, "trace" | "debug" | "info")
        && let Ok(Some(name)) = line.entry(Field::LogAttributes, b"exception.type", &arena)
        && let Ok(name) = name.to_text(&arena)
    {
        return with_message(line, |message| then(&format!("{}: {message}", String::from_utf8_lossy(name))));
    }
    with_message(line, then)
}

/// What the lines of a pattern have in common apart from its constant words: the service, the level, the number of
/// words and the first word.
type Shape<'a> = (&'a str, &'a str, usize, &'a str);

fn shape<'a>(service: &'a str, level: &'a str, words: &Words<'a>) -> Shape<'a> {
    (head(service, NAME_BYTES_MAX), level, words.len(), words.first().map_or("", |word| word.text))
}

fn covers(pattern: &Words<'_>, line: &Words<'_>) -> bool {
    pattern.iter().zip(line).all(|(ours, theirs)| ours.text == VARIABLE || ours.text == theirs.text)
}

/// Whether some line is covered by both patterns.
fn overlap(one: &Words<'_>, other: &Words<'_>) -> bool {
    one.iter().zip(other).all(|(ours, theirs)| ours.text == theirs.text || [ours.text, theirs.text].contains(&VARIABLE))
}

/// Returns the number of equal constant words, if it is enough for a match.
fn similarity(pattern: &Words<'_>, line: &Words<'_>) -> Option<usize> {
    let pairs = line.iter().zip(pattern);
    if pairs.clone().any(|(ours, theirs)| (ours.is_essential || theirs.is_essential) && ours != theirs) {
        return None;
    }

    let constant = pairs.filter(|(word, _)| !word.text.is_empty() && word.text != VARIABLE);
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
        let constants = pattern.iter().enumerate().filter(|(_, word)| word.text != VARIABLE);
        PatternKey::at(constants.map(|(at, _)| 1 << at).sum(), shape, pattern)
    }

    fn at(constants: u64, shape: Shape<'_>, words: &Words<'_>) -> PatternKey {
        let kept = words.iter().enumerate().filter(|(at, _)| constants >> at & 1 == 1).map(|(_, word)| word.text);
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

    pub(super) fn matches(&self, line: &dyn Record, LineShape { service, level }: LineShape<'_>) -> bool {
        with_exception(line, level, |text| {
            let words: Words<'_> = words(text).collect();
            let shape = shape(service, level, &words);
            let is_covered = |key: &PatternKey| PatternKey::at(key.constants, shape, &words) == *key;
            self.0.split_first().is_some_and(|(own, others)| is_covered(own) && !others.iter().any(is_covered))
        })
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct Row {
    count: u64,
    first_ms: u64,
    trend: Vec<u64>,
}

impl Row {
    const EMPTY: Row = Row { count: 0, first_ms: u64::MAX, trend: Vec::new() };

    fn merge(&mut self, other: &Row) {
        self.count = self.count.saturating_add(other.count);
        self.first_ms = self.first_ms.min(other.first_ms);
        add_columns(&mut self.trend, &other.trend);
    }
}

/// The lines of one or more nodes, counted by their text.
#[derive(Default, Serialize, Deserialize)]
pub struct Patterns {
    /// A key has the level, the text and the service, separated by line feeds.
    rows: HashMap<String, Row>,
    /// The number of lines for whose pattern there was no room.
    other: u64,
    is_estimate: bool,
    /// The size of the rows that were added since patterns were last found.
    #[serde(skip)]
    bytes: usize,
    #[serde(skip)]
    key: String,
}

/// A pattern, and the more specific patterns that count some of the lines which it covers.
pub(crate) struct Found {
    pub(crate) pattern: LogPattern,
    pub(crate) except: Vec<String>,
}

/// A text with its counts.
struct Counted<'a> {
    shape: Shape<'a>,
    words: Words<'a>,
    row: &'a Row,
}

impl Patterns {
    /// Adds a line whose time is `at`, in Unix nanoseconds.
    pub(super) fn add(&mut self, line: &dyn Record, LineShape { service, level }: LineShape<'_>, at: u64, grid: &Grid) {
        let mut key = std::mem::take(&mut self.key);
        key.clear();
        key.extend([level, "\n"]);
        with_exception(line, level, |text| key.extend(words(text).flat_map(Word::parts)));
        key.extend(["\n", head(service, NAME_BYTES_MAX)]);
        self.update(&key, |row| {
            row.count += 1;
            row.first_ms = row.first_ms.min(at / 1_000_000);
            grid.add(&mut row.trend, at, 1);
        });
        self.key = key;
    }

    /// Adds numbers to the columns of a text that [`start_of`] has returned. `count` is the number of its lines.
    pub(crate) fn add_columns(&mut self, [owner, level, text]: [&str; 3], count: u64, columns: &[u64]) {
        let mut key = std::mem::take(&mut self.key);
        key.clear();
        key.extend([level, "\n", text, "\n", head(owner, NAME_BYTES_MAX)]);
        self.update(&key, |row| {
            row.count += count;
            row.trend.resize(columns.len(), 0);
            for (sum, number) in row.trend.iter_mut().zip(columns) {
                *sum += number;
            }
        });
        self.key = key;
    }

    pub(crate) fn scale(&mut self, scale: impl Fn(&mut u64)) {
        for number in self.rows.values_mut().flat_map(|row| row.trend.iter_mut().chain([&mut row.count])) {
            scale(number);
        }
    }

    fn update(&mut self, key: &str, change: impl FnOnce(&mut Row)) {
        if let Some(row) = self.rows.get_mut(key) {
            return change(row);
        }
        change(self.rows.entry(key.to_owned()).or_insert(Row::EMPTY));
        self.bytes += ROW_BYTES + key.len();
        if self.bytes > TEXTS_BYTES_MAX {
            let (patterns, other) = self.find();
            let row = |it: LogPattern| {
                let key = [it.level, it.pattern, it.service].join("\n");
                (key, Row { count: it.count, first_ms: it.first_ms, trend: it.trend })
            };
            let rows = patterns.into_iter().map(row).collect();
            *self = Patterns { rows, other, is_estimate: true, ..Patterns::default() };
        }
    }

    pub(crate) fn merge(&mut self, other: Patterns) {
        self.other = self.other.saturating_add(other.other);
        self.is_estimate |= other.is_estimate;
        for (key, theirs) in other.rows {
            self.update(&key, |row| row.merge(&theirs));
        }
    }

    /// Returns the patterns, and the number of lines that have none.
    fn find(&self) -> (Vec<LogPattern>, u64) {
        let (found, other) = self.find_with_exceptions();
        (found.into_iter().map(|found| found.pattern).collect(), other)
    }

    pub(crate) fn find_with_exceptions(&self) -> (Vec<Found>, u64) {
        let mut texts: Vec<Counted<'_>> = self.rows.iter().filter_map(|(key, row)| counted(key, row)).collect();
        // The order decides which texts get a pattern when the limit is reached, so it must not depend on chance.
        texts.sort_by(|a, b| {
            (b.row.count, b.words.len())
                .cmp(&(a.row.count, a.words.len()))
                .then_with(|| (a.shape, &a.words).cmp(&(b.shape, &b.words)))
        });
        let shapes = learn(&texts);
        let mut rows = HashMap::<(Shape<'_>, usize), Row>::new();
        let mut other = self.other;
        for text in &texts {
            match shapes.get(&text.shape).and_then(|known| known.iter().position(|it| covers(it, &text.words))) {
                Some(at) => rows.entry((text.shape, at)).or_insert(Row::EMPTY).merge(text.row),
                None => other = other.saturating_add(text.row.count),
            }
        }
        let mut patterns = Vec::new();
        for ((shape, at), row) in rows {
            let mut found = shown(shape, &shapes[&shape][at], &shapes[&shape][..at], row);
            found.except.extend(longer_than_cut(shape, &shapes[&shape][at], &shapes));
            patterns.push(found);
        }
        (patterns, other)
    }

    /// Finds the patterns of both together, so that a text has the same one in each. The `trend` of a pattern has its
    /// number of lines in `self`, and then that in `later`.
    pub(crate) fn compare(self, later: Patterns) -> Vec<LogPattern> {
        let mut both = Patterns::default();
        for (side, mut patterns) in [self, later].into_iter().enumerate() {
            for row in patterns.rows.values_mut() {
                row.trend = vec![0; 2];
                row.trend[side] = row.count;
            }
            both.merge(patterns);
        }
        both.find().0
    }

    pub fn into_response(self, covers: CoveredRange) -> PatternsResponse {
        let (mut patterns, other) = self.find();
        patterns
            .sort_by(|a, b| b.count.cmp(&a.count).then_with(|| (&a.pattern, &a.filter).cmp(&(&b.pattern, &b.filter))));
        let matched = patterns.iter().fold(other, |sum, pattern| sum.saturating_add(pattern.count));
        PatternsResponse { covers, matched, sampled: self.is_estimate, other, patterns, searched: None }
    }
}

fn counted<'a>(key: &'a str, row: &'a Row) -> Option<Counted<'a>> {
    let (level, rest) = key.split_once('\n')?;
    let (text, service) = rest.split_once('\n')?;
    let words: Words<'_> = words(text).collect();
    Some(Counted { shape: shape(service, level, &words), words, row })
}

/// Returns the patterns of each shape, the most specific first.
fn learn<'a>(texts: &[Counted<'a>]) -> HashMap<Shape<'a>, Vec<Words<'a>>> {
    let mut totals: HashMap<(&str, &str), u64> = HashMap::new();
    for Counted { shape: (service, level, ..), row, .. } in texts {
        let total = totals.entry((service, level)).or_default();
        *total = total.saturating_add(row.count);
    }

    let has_many_lines = |Counted { shape: (service, level, ..), row, .. }: &&Counted<'_>| {
        row.count >= FREQUENT_LINES_MIN.max(totals[&(*service, *level)] / FREQUENT_DIVISOR)
    };
    let mut frequent: HashMap<Shape<'_>, usize> = HashMap::new();
    for text in texts.iter().filter(has_many_lines) {
        *frequent.entry(text.shape).or_default() += 1;
    }

    // The flag says whether the pattern is that of a frequent text, which stays as it is.
    let mut shapes: HashMap<Shape<'_>, Vec<(Words<'_>, bool)>> = HashMap::new();
    let mut found: HashMap<(Option<&str>, &str), usize> = HashMap::new();
    for text @ Counted { shape, words, .. } in texts {
        let (service, level, ..) = *shape;
        let is_frequent = has_many_lines(&text) && frequent[shape] <= FREQUENT_TEXTS_MAX;
        let known = shapes.get_mut(shape).map_or(&mut [][..], |known| known);
        if known.iter().any(|(pattern, _)| covers(pattern, words) && (!is_frequent || covers(words, pattern))) {
            continue;
        }

        let open = known.iter_mut().filter(|(_, is_fixed)| !is_fixed && !is_frequent);
        let similar = open.filter_map(|(pattern, _)| Some((similarity(pattern, words)?, pattern)));
        if let Some((_, pattern)) = similar.max_by_key(|(equal, _)| *equal) {
            for (known, _) in pattern.iter_mut().zip(words).filter(|(known, word)| known.text != word.text) {
                known.text = VARIABLE;
            }
            continue;
        }

        let limits = [((None, level), PATTERNS_MAX), ((Some(service), level), SERVICE_PATTERNS_MAX)];
        if limits.iter().all(|(key, max)| found.get(key).is_none_or(|count| count < max)) {
            for (key, _) in limits {
                *found.entry(key).or_default() += 1;
            }
            shapes.entry(*shape).or_default().push((words.clone(), is_frequent));
        }
    }

    let sorted = |patterns: Vec<(Words<'a>, bool)>| {
        let mut patterns: Vec<Words<'_>> = patterns.into_iter().map(|(pattern, _)| pattern).collect();
        patterns.sort_by_cached_key(|pattern| pattern.iter().filter(|word| word.text == VARIABLE).count());
        patterns
    };
    shapes.into_iter().map(|(shape, patterns)| (shape, sorted(patterns))).collect()
}

/// Returns the other patterns that begin like one that was cut, and whose lines it therefore covers.
fn longer_than_cut(shape: Shape<'_>, cut: &Words<'_>, shapes: &HashMap<Shape<'_>, Vec<Words<'_>>>) -> Vec<String> {
    let Some((_, start)) = cut.split_last().filter(|(last, _)| last.text == CUT) else { return Vec::new() };
    let start = start.to_vec();

    let is_related =
        |other: &Shape<'_>| (other.0, other.1, other.3) == (shape.0, shape.1, shape.3) && other.2 >= shape.2;
    let others = shapes.iter().filter(|(other, _)| is_related(other)).flat_map(|(_, patterns)| patterns);
    let mut longer: Vec<String> = others.filter(|other| *other != cut && overlap(&start, other)).map(text_of).collect();
    longer.sort();
    longer
}

fn text_of(pattern: &Words<'_>) -> String {
    pattern.iter().copied().flat_map(Word::parts).collect()
}

fn shown(shape: Shape<'_>, pattern: &Words<'_>, preferred: &[Words<'_>], row: Row) -> Found {
    let preferred = preferred.iter().filter(|other| overlap(pattern, other));
    let keys = std::iter::once(pattern).chain(preferred.clone());
    let pattern = LogPattern {
        pattern: text_of(pattern),
        filter: PatternFilter(keys.map(|pattern| PatternKey::of(shape, pattern)).collect()).to_text(),
        service: shape.0.to_owned(),
        level: shape.1.to_owned(),
        count: row.count,
        first_ms: row.first_ms,
        trend: row.trend,
    };
    Found { pattern, except: preferred.map(text_of).collect() }
}
