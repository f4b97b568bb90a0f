//! Divides a time range into columns of equal length.

const MINUTE_MS: u64 = 60_000;
/// The lengths of a column that a chart labels well. Longer ones are whole hours.
const STEPS_MS: [u64; 11] =
    [1_000, 2_000, 5_000, 10_000, 30_000, 60_000, 120_000, 300_000, 600_000, 900_000, 1_800_000];

/// The default has no columns.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Grid {
    pub t0_ms: u64,
    pub step_ms: u64,
    pub columns: usize,
}

impl Grid {
    pub const COLUMNS_MAX: u64 = 1_500;

    /// Returns columns that begin at multiples of `step_ms`, or `None` if they would be too many.
    pub fn with_step(from_ms: u64, to_ms: u64, step_ms: u64) -> Option<Grid> {
        let t0_ms = from_ms.checked_div(step_ms)? * step_ms;
        let columns = (to_ms.saturating_sub(t0_ms) / step_ms).checked_add(1)?;
        (columns <= Grid::COLUMNS_MAX).then_some(Grid { t0_ms, step_ms, columns: columns as usize })
    }

    /// Returns at most about `columns` columns of a round length.
    pub fn about(from_ms: u64, to_ms: u64, columns: u64) -> Grid {
        let least_ms = to_ms.saturating_sub(from_ms).div_ceil(columns.clamp(1, Grid::COLUMNS_MAX - 2));
        let step_ms = STEPS_MS.into_iter().find(|step| *step >= least_ms);
        let step_ms = step_ms.or(least_ms.checked_next_multiple_of(60 * MINUTE_MS)).unwrap_or(u64::MAX);
        Grid::with_step(from_ms, to_ms, step_ms).unwrap_or_default()
    }

    /// Returns exactly `columns` columns from `from_ms` on.
    pub fn parts(from_ms: u64, to_ms: u64, columns: usize) -> Grid {
        Grid { t0_ms: from_ms, step_ms: (to_ms.saturating_sub(from_ms) / columns as u64).saturating_add(1), columns }
    }

    pub(crate) fn has_whole_minutes(&self) -> bool {
        self.t0_ms.is_multiple_of(MINUTE_MS) && self.step_ms.is_multiple_of(MINUTE_MS)
    }

    /// Adds to the column of a time in Unix nanoseconds. A time outside of the range counts in the nearest column.
    pub(crate) fn add(&self, columns: &mut Vec<u64>, at: u64, count: u64) {
        let Some(last) = self.columns.checked_sub(1) else { return };
        columns.resize(self.columns, 0);
        let column = (at / 1_000_000).saturating_sub(self.t0_ms) / self.step_ms;
        columns[column.min(last as u64) as usize] += count;
    }
}

/// Adds the columns of another node or group.
pub(crate) fn add_columns(columns: &mut Vec<u64>, others: &[u64]) {
    columns.resize(columns.len().max(others.len()).min(Grid::COLUMNS_MAX as usize), 0);
    for (count, more) in columns.iter_mut().zip(others) {
        *count = count.saturating_add(*more);
    }
}
