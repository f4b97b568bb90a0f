//! The body of the fuzz target `syslog`: any bytes give valid records, and the same ones however they are read.

use super::batch::{Encoder, Sender, Transport};
use super::framing::Framer;
use config::SyslogReceiver;
use logs::record::stored;

/// 2026-03-01T10:00:30Z.
const NOW: u64 = 1_772_359_230_000_000_000;

pub fn connection(bytes: &[u8]) {
    let whole = records(std::iter::once(bytes));
    assert!(whole.iter().all(|body| stored::check(body).is_ok()));
    assert_eq!(whole, records(bytes.chunks(1 + bytes.len() % 7)));
}

fn records<'a>(reads: impl Iterator<Item = &'a [u8]>) -> Vec<Vec<u8>> {
    let config = SyslogReceiver { time_zone: Some("UTC".into()), ..SyslogReceiver::default() };
    let mut encoder = Encoder::new("receive.syslog.fuzz", &config).expect("the settings are valid");
    let sender = Sender::new([192, 0, 2, 1].into(), Transport::Tcp);
    let mut framer = Framer::new(480);
    let mut take = |message: &[u8], is_cut| {
        // The encoder would hide a panic of the parser.
        super::parse::parse(&String::from_utf8_lossy(message));
        encoder.add(message, is_cut, &sender, NOW);
    };
    for bytes in reads {
        framer.push(bytes, &mut take);
    }
    framer.flush(take);
    encoder.take_batch().groups.into_iter().map(|group| group.body).collect()
}
