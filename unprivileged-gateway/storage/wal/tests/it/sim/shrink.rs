//! Shrinks a failing run: removes a range of steps, keeps the removal if the run still fails, then tries smaller
//! ranges.

use super::Op;

/// The shortest failing run that this greedy search finds, and its error.
pub(crate) fn shrink(mut ops: Vec<Op>, fails: impl Fn(&[Op]) -> Option<String>) -> (Vec<Op>, String) {
    let mut why = fails(&ops).unwrap_or_default();
    let mut size = ops.len().div_ceil(2);
    while size > 0 {
        let mut at = 0;
        while at < ops.len() {
            let mut shorter = ops.clone();
            shorter.drain(at..(at + size).min(ops.len()));
            match fails(&shorter) {
                Some(still) => {
                    ops = shorter;
                    why = still;
                }
                None => at += size,
            }
        }
        size /= 2;
    }
    (ops, why)
}
