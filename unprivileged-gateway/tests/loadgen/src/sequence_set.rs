//! The set of received sequence numbers, as a bitmap in pages of 65,536. A million numbers need 128 KiB.
//!
//! The number of pages is limited. A number beyond them counts as `untracked`, and such a set cannot be verified.

/// A page needs 8 KiB.
const PAGE_BITS: u64 = 65_536;
const PAGE_WORDS: usize = (PAGE_BITS / 64) as usize;
/// This allows 2^32 records per sender, for which the page table needs 512 KiB.
const PAGES_MAX: u64 = 65_536;

/// The number of pages that all sets of one sink may still allocate. The default is 256 MiB, or two billion records.
#[derive(Debug)]
pub struct Budget(pub u64);

impl Default for Budget {
    fn default() -> Self {
        Budget(32_768)
    }
}

#[derive(Clone, Debug, Default)]
pub struct SequenceSet {
    pages: Vec<Option<Box<[u64; PAGE_WORDS]>>>,
    pub unique: u64,
    pub duplicates: u64,
    pub untracked: u64,
}

impl SequenceSet {
    pub fn insert(&mut self, seq: u64, budget: &mut Budget) {
        let index = seq / PAGE_BITS;
        if index >= PAGES_MAX {
            self.untracked += 1;
            return;
        }
        let index = index as usize;
        if self.pages.len() <= index {
            self.pages.resize(index + 1, None);
        }
        let page = match &mut self.pages[index] {
            Some(page) => page,
            None if budget.0 == 0 => {
                self.untracked += 1;
                return;
            }
            empty => {
                budget.0 -= 1;
                empty.insert(Box::new([0; PAGE_WORDS]))
            }
        };
        let word = (seq % PAGE_BITS / 64) as usize;
        let bit = 1u64 << (seq % 64);
        if page[word] & bit != 0 {
            self.duplicates += 1;
        } else {
            page[word] |= bit;
            self.unique += 1;
        }
    }

    pub fn contains(&self, seq: u64) -> bool {
        let page = usize::try_from(seq / PAGE_BITS).ok().and_then(|i| self.pages.get(i));
        page.is_some_and(|p| p.as_ref().is_some_and(|p| p[(seq % PAGE_BITS / 64) as usize] & 1 << (seq % 64) != 0))
    }

    /// Returns the numbers as ascending, half-open runs.
    pub fn runs(&self) -> Vec<(u64, u64)> {
        let mut runs: Vec<(u64, u64)> = Vec::new();
        for (p, page) in self.pages.iter().enumerate() {
            let Some(page) = page else { continue };
            for (w, word) in page.iter().enumerate() {
                let base = p as u64 * PAGE_BITS + w as u64 * 64;
                let mut rest = *word;
                while rest != 0 {
                    let start = rest.trailing_zeros();
                    let length = (rest >> start).trailing_ones();
                    let from = base + u64::from(start);
                    let upto = base + u64::from(start + length);
                    match runs.last_mut() {
                        Some(last) if last.1 == from => last.1 = upto,
                        _ => runs.push((from, upto)),
                    }
                    if start + length == 64 {
                        break;
                    }
                    rest &= u64::MAX << (start + length);
                }
            }
        }
        runs
    }

    /// Returns the runs of numbers in `0..upto` that are missing.
    pub fn missing(&self, upto: u64) -> Vec<(u64, u64)> {
        without(&[(0, upto)], &self.runs())
    }
}

/// Returns the numbers in `whole` that are not in `part`. Both hold ascending, disjoint, half-open runs.
pub fn without(whole: &[(u64, u64)], part: &[(u64, u64)]) -> Vec<(u64, u64)> {
    let mut out = Vec::new();
    let mut next = 0;
    for &(mut from, upto) in whole {
        while next < part.len() && part[next].1 <= from {
            next += 1;
        }
        let mut i = next;
        while i < part.len() && part[i].0 < upto {
            if part[i].0 > from {
                out.push((from, part[i].0));
            }
            from = from.max(part[i].1);
            i += 1;
        }
        if from < upto {
            out.push((from, upto));
        }
    }
    out
}

/// Returns the numbers that are in both.
pub fn common(a: &[(u64, u64)], b: &[(u64, u64)]) -> Vec<(u64, u64)> {
    without(a, &without(a, b))
}

/// Sorts and merges runs, so that they are ascending and disjoint.
pub fn normalise_ranges(mut runs: Vec<(u64, u64)>) -> Vec<(u64, u64)> {
    runs.sort_unstable();
    let mut out: Vec<(u64, u64)> = Vec::with_capacity(runs.len());
    for (from, upto) in runs.into_iter().filter(|r| r.0 < r.1) {
        match out.last_mut() {
            Some(last) if from <= last.1 => last.1 = last.1.max(upto),
            _ => out.push((from, upto)),
        }
    }
    out
}

pub fn count(runs: &[(u64, u64)]) -> u64 {
    runs.iter().map(|r| r.1 - r.0).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inserted_numbers_form_runs_and_duplicates_are_counted() {
        let mut p = SequenceSet::default();
        let mut budget = Budget::default();
        let numbers: Vec<u64> = (0..130).chain(200..201).chain(65_530..65_545).chain(1_000_000..1_000_064).collect();
        for n in &numbers {
            p.insert(*n, &mut budget);
        }
        p.insert(64, &mut budget);
        assert_eq!(p.runs(), [(0, 130), (200, 201), (65_530, 65_545), (1_000_000, 1_000_064)]);
        assert_eq!((p.unique, p.duplicates, p.untracked), (numbers.len() as u64, 1, 0));
        assert_eq!(p.missing(203), [(130, 200), (201, 203)]);
        assert!(p.contains(129) && !p.contains(130) && !p.contains(u64::MAX));
    }

    #[test]
    fn numbers_beyond_the_budget_are_counted_as_untracked() {
        let mut p = SequenceSet::default();
        let mut budget = Budget(1);
        p.insert(1, &mut budget);
        p.insert(PAGE_BITS, &mut budget);
        p.insert(u64::MAX, &mut budget);
        assert_eq!((p.unique, p.untracked), (1, 2));
    }

    #[test]
    fn set_arithmetic_agrees_with_a_plain_set() {
        let mut rng = fastrand::Rng::with_seed(7);
        for _ in 0..200 {
            let mut runs = || {
                normalise_ranges(
                    (0..rng.u64(..6)).map(|_| rng.u64(..60)).map(|f| (f, f + 1 + f % 7)).collect::<Vec<_>>(),
                )
            };
            let a = runs();
            let b = runs();
            let has = |r: &[(u64, u64)], n: u64| r.iter().any(|r| r.0 <= n && n < r.1);
            for n in 0..70 {
                assert_eq!(has(&without(&a, &b), n), has(&a, n) && !has(&b, n), "{a:?} - {b:?} at {n}");
                assert_eq!(has(&common(&a, &b), n), has(&a, n) && has(&b, n), "{a:?} & {b:?} at {n}");
            }
        }
    }
}
