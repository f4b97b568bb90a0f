//! Divides the series of a large scrape into frames that the WAL and its readers take.

use crate::wire::Fields;
use std::ops::Range;

/// A frame ends with the series that reaches this size.
const FRAME_BYTES: usize = 8 << 20;
/// Fields of `prometheus.WriteRequest`.
const SERIES: u32 = 1;
const FAMILY: u32 = 3;

/// Ranges of a scrape's bytes that are a request of their own when joined.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Frame {
    pub parts: Vec<Range<usize>>,
    pub items: u32,
}

/// The frames of a scrape with `items` samples. Each also gets the descriptions of the families next to it, which may have series in it.
pub fn frames(scrape: &[u8], items: u32) -> Vec<Frame> {
    let frame = |range, items| Frame { parts: Vec::from([range]), items };
    if scrape.len() <= FRAME_BYTES {
        return vec![frame(0..scrape.len(), items)];
    }
    let (mut frames, mut families) = (Vec::new(), Vec::new());
    let (mut fields, mut start, mut at, mut items) = (Fields(scrape), 0, 0, 0);
    while let Some(Ok((number, _))) = fields.next() {
        let end = scrape.len() - fields.0.len();
        if number == SERIES && at - start >= FRAME_BYTES {
            frames.push(frame(start..at, items));
            (start, items) = (at, 0);
        }
        items += u32::from(number == SERIES);
        families.extend((number == FAMILY).then_some(at..end));
        at = end;
    }
    frames.push(frame(start..scrape.len(), items));
    for Frame { parts, .. } in &mut frames {
        let own = parts[0].clone();
        let before = families.iter().rfind(|family| family.end <= own.start);
        let after = families.iter().find(|family| family.start >= own.end);
        *parts = before.into_iter().chain([&own]).chain(after).cloned().collect();
    }
    frames
}
