//! Tells the records that a destination loses to a full WAL from those that it gets later as copies.
//!
//! Delivery drops both alike, and only their numbers are known. Invariant: the losses are counted first, so that a
//! process which ends between the two has not counted too few.

#[derive(Default)]
pub(super) struct GivenUp {
    /// The numbers of records before `end` that delivery has not dropped yet.
    lost: u64,
    copied: u64,
    end: u64,
}

impl GivenUp {
    pub(super) fn add(&mut self, end: u64, lost: u64, copied: u64) {
        *self = GivenUp { lost: self.lost + lost, copied: self.copied + copied, end: self.end.max(end) };
    }

    /// Returns how many of the records that a step to `cursor` has dropped were copied.
    pub(super) fn take_copied(&mut self, dropped: u64, cursor: u64) -> u64 {
        let lost = dropped.min(self.lost);
        let copied = (dropped - lost).min(self.copied);
        self.lost -= lost;
        self.copied -= copied;
        // The backend may have recovered and taken the rest.
        if cursor >= self.end {
            *self = GivenUp::default();
        }
        copied
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn losses_are_counted_before_copies_and_nothing_is_carried_past_the_floor() {
        let mut given_up = GivenUp::default();
        given_up.add(100, 10, 5);
        assert_eq!([(8, 50), (4, 60), (0, 100)].map(|(dropped, at)| given_up.take_copied(dropped, at)), [0, 2, 0]);
        given_up.add(200, 1, 0);
        assert_eq!(given_up.take_copied(3, 200), 0);
    }
}
