//! Tests that a probe with the default root of pods is told whether they are wanted.

use super::{FakeProbe, TestStorage, hello};
use ipc::{ACK_BYTES, Ack, Hello, Message};
use std::io::Read;

#[test]
fn the_first_message_says_whether_pods_are_configured_if_the_probe_asks() {
    for (source, pods_on_request, expected) in
        [("pods", true, Some(true)), ("app", true, Some(false)), ("app", false, None)]
    {
        let fixture = TestStorage::new();
        let mut probe = FakeProbe::listen(&fixture);
        let gateway = fixture.gateway_with_source(&fixture.storage, source);
        let mut connection = probe.accept();
        connection.emit(0, &Message::Hello(Hello { pods_on_request, ..hello(1) }), b"");

        let mut first = [0; ACK_BYTES];
        connection.stream.read_exact(&mut first).expect("a message arrives");
        assert_eq!(Ack::from_bytes(first).as_pods(), expected);
        gateway.end();
    }
}
