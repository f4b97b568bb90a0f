//! Processes text bodies line by line. The predicted series is tried first, and then the full parser.

use super::ScrapePass;
use crate::exposition::ParseError;
use crate::exposition::text::{Line, Lines, Point, unescaped};
use crate::scrape::{FailureReason, ScrapeError};
use crate::series::Type;
use std::borrow::Cow;
use xxhash_rust::xxh3::xxh3_64_with_seed;

impl ScrapePass<'_> {
    pub(super) fn text(&mut self, body: &[u8], strict: bool) -> Result<(), ScrapeError> {
        let malformed = |error: ParseError| ScrapeError { reason: FailureReason::Malformed, text: error.in_text(body) };
        let mut lines = Lines::new(body, strict);
        let mut metadata = FamilyMetadata::default();
        loop {
            let seed = self.state.seed ^ type_seed(lines.kind());
            if let Some((length, key)) = self.predict_next()
                && let Some(point) =
                    lines.read_known_series(length, |raw| xxh3_64_with_seed(raw, seed) == key).map_err(malformed)?
            {
                self.point(self.next, point, &lines);
                continue;
            }
            match lines.line().map_err(malformed)? {
                None => break,
                Some(Line::Series { raw, point }) => {
                    let key = xxh3_64_with_seed(raw, seed);
                    let slot = match self.find(key) {
                        Some(slot) => Some(slot),
                        None => self.add_series(key, raw.len(), lines.labels())?,
                    };
                    if let Some(slot) = slot {
                        self.point(slot, point, &lines);
                    }
                }
                Some(Line::Help { family, help }) => metadata.select(family, self).help = unescaped(help, strict),
                Some(Line::Type { family, kind }) => metadata.select(family, self).kind = kind,
                Some(Line::Unit { family, unit }) => metadata.select(family, self).unit = unit,
            }
        }
        metadata.select("", self);
        Ok(())
    }

    fn point(&mut self, slot: usize, point: Point, lines: &Lines<'_>) {
        let Some(opened) = self.open(slot, point.at_ms) else { return };
        self.value(opened.at_ms, point.value);
        if let Some((value, at_ms)) = point.exemplar {
            self.exemplar(slot, lines.exemplar_labels(), value, at_ms, opened.at_ms);
        }
        self.close(opened);
    }
}

/// The type is part of a series' hash, because histograms and summaries normalise `le` and `quantile`.
fn type_seed(kind: Type) -> u64 {
    match kind {
        Type::Histogram => 1,
        Type::Summary => 2,
        _ => 0,
    }
}

#[derive(Default)]
struct FamilyMetadata<'a> {
    family: &'a str,
    kind: Type,
    help: Cow<'a, str>,
    unit: &'a str,
}

impl<'a> FamilyMetadata<'a> {
    /// Switches to this family, and writes the metadata of the previous one.
    fn select(&mut self, family: &'a str, pass: &mut ScrapePass<'_>) -> &mut FamilyMetadata<'a> {
        if self.family != family {
            if !self.family.is_empty() {
                pass.describe(self.family, self.kind, &self.help, self.unit);
            }
            *self = FamilyMetadata { family, ..FamilyMetadata::default() };
        }
        self
    }
}
