//! Groups log lines by their constant words, after Drain (He, Zhu, Zheng, Lyu: ICWS 2017).
//!
//! Words with a digit are always variable. Among the patterns with the same service, level, length and first word, a
//! line joins the most similar one if more than half of the constant words agree; the others become variable. Each
//! level is sampled separately, to about [`SAMPLE_MAX`] lines, so that rare errors are counted exactly among many other
//! lines.

use crate::log_line::Chunk;
use crate::logs::CompiledFilter;
use api::{CoveredRange, LogPattern, PatternsResponse};
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

const SAMPLE_MAX: u64 = 20_000;
const PATTERNS_MAX: usize = 500;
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

/// Returns the number of equal constant words, if it is enough for a match.
fn similarity(pattern: &Words<'_>, line: &Words<'_>) -> Option<usize> {
    let constant = line.iter().zip(pattern).filter(|((word, _), _)| !word.is_empty() && *word != VARIABLE);
    let equal = constant.clone().filter(|(ours, theirs)| ours == theirs).count();
    (pattern == line || 2 * equal > constant.count()).then_some(equal)
}

pub(super) fn patterns(
    chunks: &VecDeque<Arc<Chunk>>,
    covers: CoveredRange,
    filter: &CompiledFilter,
) -> PatternsResponse {
    let lines = chunks.iter().flat_map(|chunk| chunk.lines.iter().map(move |line| (chunk, line)));
    let lines = lines.filter(|(chunk, line)| filter.passes(&chunk.group, line));
    let mut by_level: HashMap<&str, u64> = HashMap::new();
    lines.clone().for_each(|(_, line)| *by_level.entry(line.level).or_default() += 1);
    let mut response = PatternsResponse { covers, matched: by_level.values().sum(), ..PatternsResponse::default() };
    let (mut groups, mut found) = (HashMap::<_, Vec<(Words<'_>, LogPattern)>>::new(), 0);
    // Sampling is random because programs log in cycles, which would bias every Nth line.
    let mut random = fastrand::Rng::with_seed(1);
    for (chunk, line) in lines {
        let weight = by_level[line.level].div_ceil(SAMPLE_MAX);
        if random.u64(..weight) > 0 {
            response.sampled = true;
            continue;
        }
        let (words, service, at_ms) = (words(&line.line), &chunk.group.service, chunk.received_at / 1_000_000);
        let group = groups.entry((service, line.level, words.len(), words.first().copied())).or_default();
        let best = group.iter().enumerate().filter_map(|(at, (known, _))| Some((similarity(known, &words)?, at))).max();
        let at = best.map_or(group.len(), |(_, at)| at);
        if best.is_none() && found < PATTERNS_MAX {
            found += 1;
            group.push((
                words.clone(),
                LogPattern {
                    service: service.clone(),
                    level: line.level.to_owned(),
                    first_ms: at_ms,
                    trend: vec![0; TREND_POINTS],
                    ..LogPattern::default()
                },
            ));
        }
        let Some((known, pattern)) = group.get_mut(at) else {
            response.other += weight;
            continue;
        };
        known
            .iter_mut()
            .zip(&words)
            .filter(|(known, word)| known.0 != word.0)
            .for_each(|(known, _)| known.0 = VARIABLE);
        let point = at_ms.saturating_sub(covers.from_ms) * TREND_POINTS as u64
            / (covers.to_ms.saturating_sub(covers.from_ms) + 1);
        pattern.trend[(point as usize).min(TREND_POINTS - 1)] += weight;
        pattern.count += weight;
    }
    let named = |(words, pattern): (Words<'_>, LogPattern)| LogPattern {
        pattern: words.into_iter().flat_map(<[&str; 2]>::from).collect(),
        ..pattern
    };
    response.patterns = groups.into_values().flatten().map(named).collect();
    response.patterns.sort_by(|a, b| b.count.cmp(&a.count).then_with(|| a.pattern.cmp(&b.pattern)));
    response
}
