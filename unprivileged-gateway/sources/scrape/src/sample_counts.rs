//! Compares the size of a target's response with its earlier ones.

/// A target has a usual size after this many scrapes, unless it has had fewer samples than [`SAMPLES_MIN`].
const SCRAPES_MIN: u32 = 4;
const SAMPLES_MIN: u32 = 20;
/// A response is small if it has less than 1/N of the samples of the smallest earlier one.
const FRACTION_DIVISOR: u32 = 10;
/// After this time, a small response is the usual one.
const SMALL_FOR_MAX_MS: i64 = 3_600_000;

/// The samples of a target's last successful scrape.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SampleCounts {
    pub scraped: u32,
    /// Those that `metric_relabel` has kept.
    pub kept: u32,
    /// The samples of the smallest usual response, and the number of such responses.
    pub(crate) fewest: u32,
    scrapes: u32,
    pub(crate) small_since_ms: Option<i64>,
}

impl SampleCounts {
    pub(crate) fn next(self, scraped: u32, kept: u32, at_ms: i64) -> SampleCounts {
        let is_small =
            self.scrapes >= SCRAPES_MIN && self.fewest >= SAMPLES_MIN && scraped < self.fewest / FRACTION_DIVISOR;
        let since_ms = self.small_since_ms.unwrap_or(at_ms);
        if is_small && at_ms - since_ms < SMALL_FOR_MAX_MS {
            return SampleCounts { scraped, kept, small_since_ms: Some(since_ms), ..self };
        }
        let fewest = if self.scrapes == 0 { scraped } else { self.fewest.min(scraped) };
        SampleCounts { scraped, kept, fewest, scrapes: self.scrapes.saturating_add(1), small_since_ms: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns since when the last of these responses has been small. They are 25 minutes apart.
    fn small_since(sizes: &[u32]) -> Option<i64> {
        let scrapes = sizes.iter().zip(0..);
        let last = scrapes.fold(SampleCounts::default(), |last, (size, at)| last.next(*size, 0, at * 1_500_000));
        last.small_since_ms.map(|ms| ms / 1_500_000)
    }

    #[test]
    fn only_a_target_that_has_always_been_much_larger_has_shrunk() {
        assert_eq!(small_since(&[500, 400, 900, 500, 3, 0]), Some(4));
        for sizes in
            [&[500, 3][..], &[3, 500, 500, 500, 3], &[500, 400, 900, 500, 40], &[500, 400, 900, 500, 3, 3, 3, 3]]
        {
            assert_eq!(small_since(sizes), None, "{sizes:?}");
        }
    }
}
