//! Splits the series of a large scrape into frames that the WAL and its readers accept.
//!
//! Every series repeats the labels of its target, so a scrape can be many times larger than the response. Beyond
//! [`COMPLETE_BYTES`], series therefore hold placeholders for those labels, which are expanded one frame at a time.

use super::labels::TargetLabels;
use model::labels::Labels;
use model::proto::remote_write::write_request;
use model::wire::{self, Fields, Value};
use std::borrow::Cow;

/// A frame ends with the series that reaches this size.
const FRAME_BYTES: usize = 8 << 20;
/// The size up to which a scrape holds complete series. It exceeds a frame, so only split scrapes have placeholders.
pub(super) const COMPLETE_BYTES: usize = 2 * FRAME_BYTES;

/// A `prometheus.WriteRequest` with `items` samples.
#[derive(Debug, PartialEq, Eq)]
pub struct Frame<'a> {
    pub request: Cow<'a, [u8]>,
    pub items: u32,
}

/// Returns the frames of a scrape of `target` with `items` samples. Each frame also gets the metadata of the adjacent
/// families, which may have series in it.
pub fn frames<'a>(scrape: &'a [u8], items: u32, target: &'a Labels) -> impl Iterator<Item = Frame<'a>> {
    let is_small = scrape.len() <= FRAME_BYTES;
    let whole = is_small.then_some(Frame { request: Cow::Borrowed(scrape), items });
    let split = (!is_small).then(|| Splitter {
        fields: Fields(scrape),
        target: TargetLabels::new(target),
        family_before: &[],
        family_after: Fields(scrape),
    });
    whole.into_iter().chain(split.into_iter().flatten())
}

struct Splitter<'a> {
    fields: Fields<'a>,
    target: TargetLabels,
    family_before: &'a [u8],
    /// The position of the family that was last found after a frame, so that no part of the scrape is searched twice.
    family_after: Fields<'a>,
}

impl<'a> Splitter<'a> {
    fn next_family(&mut self) -> &'a [u8] {
        if self.family_after.0.len() > self.fields.0.len() {
            self.family_after = Fields(self.fields.0);
        }
        let mut fields = Fields(self.family_after.0);
        while let Some(Ok((number, Value::Bytes(content)))) = fields.next() {
            if number == write_request::METADATA {
                return content;
            }
            self.family_after = Fields(fields.0);
        }
        &[]
    }
}

impl<'a> Iterator for Splitter<'a> {
    type Item = Frame<'a>;

    fn next(&mut self) -> Option<Frame<'a>> {
        if self.fields.0.is_empty() {
            return None;
        }
        let put_family = |request: &mut Vec<u8>, family: &[u8]| {
            if !family.is_empty() {
                wire::put_bytes(request, write_request::METADATA, family);
            }
        };
        let mut request = Vec::with_capacity(FRAME_BYTES + FRAME_BYTES / 8);
        let mut items = 0;
        put_family(&mut request, self.family_before);
        while items == 0 || request.len() < FRAME_BYTES {
            let Some(Ok((number, Value::Bytes(content)))) = self.fields.next() else {
                self.fields = Fields(&[]);
                break;
            };
            if number == write_request::METADATA {
                self.family_before = content;
                put_family(&mut request, content);
                continue;
            }
            let start = wire::open(&mut request, write_request::TIMESERIES);
            if number == write_request::TIMESERIES {
                request.extend_from_slice(content);
            } else {
                self.target.write(&mut request, content);
            }
            wire::close(&mut request, start);
            items += 1;
        }
        put_family(&mut request, self.next_family());
        Some(Frame { request: Cow::Owned(request), items })
    }
}
