//! Describes CRuby for `struct ruby`.

use super::{Image, Runtime};
use ebpf_abi::Language;
use object::ReadRef;

pub(super) fn describe<'d, R: ReadRef<'d>>(image: &Image<'_, 'd, R>) -> Option<Runtime> {
    let (version, frame_size) = match image.bytes(image.address("ruby_version")?, 4) {
        b"3.1." => (31, 64),
        b"3.2." => (32, 64),
        b"3.3." => (33, 56),
        b"3.4." => (34, 56),
        b"4.0." => (40, 56),
        _ => return None,
    };
    Some(Runtime { language: Language::Ruby, addresses: Vec::new(), numbers: vec![version, frame_size] })
}
