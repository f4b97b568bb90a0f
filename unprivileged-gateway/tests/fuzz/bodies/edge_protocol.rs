//! An arbitrary stream of the edge protocol is either refused or survives a round trip through the codec.

use super::pack::{History, PackReader};
use super::wire::bytes::{BODY_BYTES_MAX, HEAD_BYTES, MessageHeader};
use super::wire::{Message, PACK_BYTES_MAX};
use wal::PAYLOAD_BYTES_MAX;

pub(crate) fn messages(mut data: &[u8]) {
    while let Some((message, bulk, rest)) = first(data) {
        assert!(bulk <= PAYLOAD_BYTES_MAX);
        let again = message.bytes(bulk);
        assert!(again.len() <= HEAD_BYTES + BODY_BYTES_MAX);
        assert_eq!(first(&again).map(|(message, bulk, _)| (message, bulk)), Some((message.clone(), bulk)));
        let Some((behind, rest)) = rest.split_at_checked(bulk) else { return };
        if let Message::Pack(pack) = message
            && let Ok(mut opened) = History::new(0).decompress(pack, behind).map(PackReader)
        {
            let mut read = 0;
            while let Ok(Some((_, payload))) = opened.next() {
                read += payload.len();
            }
            assert!(read <= PACK_BYTES_MAX);
        }
        data = rest;
    }
}

fn first(data: &[u8]) -> Option<(Message, usize, &[u8])> {
    let (head, rest) = data.split_first_chunk()?;
    let head = MessageHeader::read(head).ok()?;
    let (body, rest) = rest.split_at_checked(head.body)?;
    Some((head.message(body).ok()?, head.bulk, rest))
}
