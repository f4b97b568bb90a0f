//! The probe's parser returns for an arbitrary executable, with a reply that the probe can decode.

use super::{METHOD_ROWS, ParseReply, ParseRequest, parse_file};

/// Returns whether the file was parsed.
pub(crate) fn executable(data: &[u8]) -> bool {
    let addresses = (0..64).flat_map(|step| [step * 0x101, step * 0x1001, METHOD_ROWS + step]).collect();
    let replies = [ParseRequest::Layout, ParseRequest::Names(addresses)].map(|request| parse_file(data, &request));
    for reply in &replies {
        assert!(ParseReply::decode(&reply.encode()).is_ok(), "the probe cannot decode a reply");
    }
    !matches!(replies[0], ParseReply::Rejected(_))
}
