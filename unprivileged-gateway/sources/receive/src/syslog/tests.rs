//! Tests how messages become records. `tests/e2e/syslog.rs` tests the listeners.

use super::batch::{Batch, Encoder, Sender, Transport};
use super::streams::{HOST_STREAMS_MAX, UNUSED_NS};
use config::{Relabel, RelabelAction, SyslogReceiver, TimeSource};
use logs::cri::{time_ns, time_text};
use logs::parse::Failure;
use logs::record::stored;
use std::collections::BTreeMap;

fn now() -> u64 {
    time_ns(b"2026-01-01T00:00:30Z").expect("the time is valid")
}

fn in_utc() -> SyslogReceiver {
    SyslogReceiver { time_zone: Some("UTC".into()), ..SyslogReceiver::default() }
}

fn encoder(config: &SyslogReceiver) -> Encoder {
    Encoder::new("receive.syslog.a", config).expect("the settings are valid")
}

fn add(encoder: &mut Encoder, message: impl AsRef<[u8]>, now: u64) {
    encoder.add(message.as_ref(), false, &Sender::new([192, 0, 2, 7].into(), Transport::Udp), now);
}

/// Describes each record as `TIME LABELS |TEXT| METADATA`, without what all messages of these tests have in common.
fn shown(batch: &Batch) -> Vec<String> {
    let mut shown = Vec::new();
    for group in &batch.groups {
        for record in stored::records(&group.body) {
            let mut words = vec![if record.at == now() { "now".into() } else { time_text(record.at).to_string() }];
            let labels = group.labels.iter().map(|(name, value)| format!("{name}={value}"));
            words.extend(labels.filter(|label| label != "job=syslog"));
            words.push(format!("|{}|", String::from_utf8_lossy(&record.text)));
            let is_usual = |name: &str| ["severity", "facility", "sender_address"].contains(&name);
            let metadata = record.metadata.iter().filter(|(name, _)| !is_usual(name));
            words.extend(metadata.map(|(name, value)| format!("{name}={value}")));
            shown.push(words.join(" "));
        }
    }
    shown
}

fn records_of(config: &SyslogReceiver, messages: &[&str]) -> Vec<String> {
    let mut encoder = encoder(config);
    for message in messages {
        add(&mut encoder, message, now());
    }
    shown(encoder.batch())
}

/// `table` has a message and its record in alternating lines.
fn assert_table(table: &str) {
    let lines: Vec<&str> = table.lines().map(str::trim_ascii_start).filter(|line| !line.is_empty()).collect();
    for [message, expected] in lines.as_chunks().0 {
        assert_eq!(records_of(&in_utc(), &[message]), [*expected], "{message}");
    }
}

#[test]
fn rfc_5424_is_read_and_what_is_not_understood_stays_in_the_text() {
    assert_table(
        r#"
        <165>1 2025-12-31T23:59:15.003-00:00 web1.example shop 812 ID47 - order placed
        2025-12-31T23:59:15.003Z app=shop host=web1.example |order placed| proc_id=812 msg_id=ID47

        <13>1 2026-01-01T01:00:00.000001+01:00 h a - - [req@32473 ip="a" ip="b" q="x\"\]\\ C:\new"][m n.1=""] text
        2026-01-01T00:00:00.000001Z app=a host=h |text| sd_req_32473_ip=a,b sd_req_32473_q=x"]\ C:\new sd_m_n_1=

        <13>1 - - - - - -
        now host=192.0.2.7 ||

        <13>1 - h a - - -  converted by a relay
        now app=a host=h |converted by a relay|

        <13>1 - h a - - -     at Stock.take
        now app=a host=h |    at Stock.take|

        <13>1 - h a - - [not data] text
        now app=a host=h |[not data] text|

        <13>1 - h a - - [INFO] text
        now app=a host=h |[INFO] text|

        <13>1 - h a - - [m n="1"][broken n=2] text
        now app=a host=h |[m n="1"][broken n=2] text| sd_m_n=1

        <40>1 2025-12-31T06:45:29+00:00 dyno7 app web.3 - State changed
        2025-12-31T06:45:29Z host=dyno7 |app web.3 - State changed|

        <13>1 yesterday h a - - - text
        now host=192.0.2.7 |1 yesterday h a - - - text|

        <13>1 1970-01-01T00:00:09Z h a - - - booted
        now app=a host=h |booted| original_timestamp=1970-01-01T00:00:09Z

        <13>1 2026-01-01T02:00:00Z h a - - - ahead
        now app=a host=h |ahead| original_timestamp=2026-01-01T02:00:00Z
        "#,
    );
}

#[test]
fn rfc_3164_is_read_as_devices_send_it() {
    assert_table(
        "
        <34>Oct 11 22:14:15 sw1 su: failed
        now app=su host=sw1 |failed| original_timestamp=Oct 11 22:14:15

        <34>Dec 26 22:14:15 sw1 su: from a queue
        2025-12-26T22:14:15Z app=su host=sw1 |from a queue|

        <22>Jan  1 00:00:29 mail postfix/smtpd[4711]: connect from [192.0.2.1]
        2026-01-01T00:00:29Z app=postfix/smtpd host=mail |connect from [192.0.2.1]| proc_id=4711

        <13>Dec 31 23:59:59 su: no host name
        2025-12-31T23:59:59Z app=su host=192.0.2.7 |no host name|

        <13>Dec 31 23:59:59 dropbear[7] no colon
        2025-12-31T23:59:59Z app=dropbear host=192.0.2.7 |no colon| proc_id=7

        <13>Dec 31 23:59:59 link down on port 3
        2025-12-31T23:59:59Z host=192.0.2.7 |link down on port 3|

        <13>Dec 31 23:59:59 sw1 link down
        2025-12-31T23:59:59Z host=sw1 |link down|

        <13>Dec 31 23:59:59 firewall CEF:0|maker|model
        2025-12-31T23:59:59Z host=firewall |CEF:0|maker|model|

        <4>Dec 31 23:59:59 WEST-FW1 kernel: [12.5] [a b=\"c\"] drop
        2025-12-31T23:59:59Z app=kernel host=WEST-FW1 |[12.5] [a b=\"c\"] drop|

        <13>Dec 31 23:59:59 2001:db8::1 a: text
        2025-12-31T23:59:59Z app=a host=2001:db8::1 |text|

        <13> Dec 31 23:59:59 2024 sw2 a: with a year
        2024-12-31T23:59:59Z app=a host=sw2 |with a year|

        <13>2025-12-31T23:00:00.5-01:00 relay a[1]: text
        2026-01-01T00:00:00.5Z app=a host=relay |text| proc_id=1

        <13>su[12]: no time
        now app=su host=192.0.2.7 |no time| proc_id=12

        <13>ap-3 hostapd: no time
        now app=hostapd host=ap-3 |no time|

        <13>Login failed: bad password
        now host=192.0.2.7 |Login failed: bad password|

        <13>cron: Dec 31 23:59:59 was the last run
        now app=cron host=192.0.2.7 |Dec 31 23:59:59 was the last run|

        <189>date=2025-12-31 time=23:59:59 devname=\"fw\"
        now host=192.0.2.7 |date=2025-12-31 time=23:59:59 devname=\"fw\"|

        <13>Feb 30 10:00:00 sw1 a: text
        now app=a host=sw1 |text| original_timestamp=Feb 30 10:00:00
        ",
    );
}

#[test]
fn the_formats_of_cisco_are_read() {
    assert_table(
        "
        <189>123: Dec 31 23:59:59.123: %SYS-5-CONFIG_I: done
        2025-12-31T23:59:59.123Z host=192.0.2.7 |%SYS-5-CONFIG_I: done| msg_id=SYS-5-CONFIG_I sequence=123

        <189>8: core1: 000045: .Jan  1 00:59:59 CET: %LINK-3-UPDOWN: down
        2025-12-31T23:59:59Z host=core1 |%LINK-3-UPDOWN: down| msg_id=LINK-3-UPDOWN sequence=8

        <189>9: *Mar  1 00:00:10: %A-5-B: x
        now host=192.0.2.7 |%A-5-B: x| msg_id=A-5-B sequence=9 original_timestamp=*Mar  1 00:00:10

        <189>10: %A-5-B: no time
        now host=192.0.2.7 |%A-5-B: no time| msg_id=A-5-B sequence=10

        <189>11: 1w2d: %A-5-B: uptime
        now host=192.0.2.7 |11: 1w2d: %A-5-B: uptime|

        <189>: 2025 Dec 31 17:59:59 CST: %A-5-B: x
        2025-12-31T23:59:59Z host=192.0.2.7 |%A-5-B: x| msg_id=A-5-B

        <166>Dec 31 2025 23:59:59 asa1 : %ASA-6-302013: Built
        2025-12-31T23:59:59Z host=asa1 |%ASA-6-302013: Built| msg_id=ASA-6-302013
        ",
    );
}

#[test]
fn a_message_that_is_not_syslog_arrives_as_text_and_is_counted() {
    let mut encoder = encoder(&in_utc());
    let messages: [&[u8]; 6] =
        [b"Dec 31 23:59:59 was a day", b"<192>a: x", b"<>", b"<1234>", b"caf\xe9\nau lait", b"\r\n\0"];
    for message in &messages {
        add(&mut encoder, message, now());
    }
    let texts: Vec<String> =
        shown(encoder.batch()).iter().filter_map(|it| Some(it.split_once(' ')?.1.into())).collect();
    let expected = ["Dec 31 23:59:59 was a day", "<192>a: x", "<>", "<1234>", "caf\u{fffd}\nau lait"];
    assert_eq!(texts, expected.map(|text| format!("host=192.0.2.7 |{text}|")));
    let failed = [(Failure::Format, 5), (Failure::Encoding, 1)];
    assert_eq!(encoder.batch().tally.failed, failed.map(|(why, count)| (("receive.syslog.a".into(), why), count)));
}

#[test]
fn a_message_that_is_not_utf_8_has_the_encoding_of_the_listener() {
    let mut encoder = encoder(&SyslogReceiver { encoding: Some("gbk".into()), ..in_utc() });
    add(&mut encoder, b"<11>a: \xd3\xc3\xbb\xa7", now());
    add(&mut encoder, "<11>b: ä", now());
    assert_eq!(shown(encoder.batch()), ["now app=a host=192.0.2.7 |用户|", "now app=b host=192.0.2.7 |ä|"]);
    assert_eq!(encoder.batch().tally.failed, []);
}

#[test]
fn headers_that_are_near_the_standards_are_read() {
    assert_table(
        "
        Dec 31 23:59:59 web1 sshd[12]: no priority
        2025-12-31T23:59:59Z app=sshd host=web1 |no priority| proc_id=12

        Dec 31 23:59:59 udm1 CEF:0|maker|model
        2025-12-31T23:59:59Z host=udm1 |CEF:0|maker|model|

        <134>1 2025-12-31T23:59:59 web shop 12 - - no zone
        2025-12-31T23:59:59Z app=shop host=web |no zone| proc_id=12

        <134>1 2026-01-01T00:59:59+0100 web shop - - - text
        2025-12-31T23:59:59Z app=shop host=web |text|

        <134>1 1767225599.5 MX84 flows src=192.0.2.1 pattern: allow
        2025-12-31T23:59:59.5Z host=MX84 |flows src=192.0.2.1 pattern: allow|

        <134>Dec 31 23:59:59 web1.example.org. sshd[12]: text
        2025-12-31T23:59:59Z app=sshd host=web1.example.org. |text| proc_id=12

        <38>Dec 31 23:59:59 Message forwarded from aix1: sshd[12]: text
        2025-12-31T23:59:59Z app=sshd host=aix1 |text| proc_id=12

        <134>Dec 31 23:59:59 slot1/lb1 notice tmsh[12]: text
        2025-12-31T23:59:59Z app=tmsh host=lb1 |notice tmsh[12]: text| proc_id=12

        <30>Dec 31 23:59:59 ap-hall 02005e,U6-6.6+1: hostapd[6]: ath0: up
        2025-12-31T23:59:59Z app=hostapd host=ap-hall |02005e,U6-6.6+1: hostapd[6]: ath0: up| proc_id=6

        <12>Dec 31 23:59:59 unity1@AZ01 storage[13]: text
        2025-12-31T23:59:59Z app=storage host=unity1@AZ01 |text| proc_id=13

        <30>Dec 31 23:59:59 shop/web:1.2/0123456789ab[7]: text
        2025-12-31T23:59:59Z app=shop/web:1.2/0123456789ab host=192.0.2.7 |text| proc_id=7

        <30>Dec 31 23:59:59 WEST kernel: text
        2025-12-31T23:59:59Z app=kernel host=WEST |text|

        <189>52: xr1 RP/0/RP0/CPU0:Dec 31 23:59:59.1 UTC: ifmgr[12]: %A-3-B : down
        2025-12-31T23:59:59.1Z app=ifmgr host=xr1 |%A-3-B : down| proc_id=12 msg_id=A-3-B sequence=52

        <134>wlc1: *task1: Dec 31 23:59:59.1: %A-4-B: text
        2025-12-31T23:59:59.1Z app=task1 host=wlc1 |%A-4-B: text| msg_id=A-4-B
        ",
    );
}

#[test]
fn a_word_that_may_belong_to_the_text_stays_in_it() {
    assert_table(
        "
        <11>2025-12-31 23:59:59,5 ERROR shop.orders: failed
        2025-12-31T23:59:59.5Z host=192.0.2.7 |2025-12-31 23:59:59,5 ERROR shop.orders: failed|

        <14>2025-12-31 23:59:59 Payment 7 was refused
        2025-12-31T23:59:59Z host=192.0.2.7 |2025-12-31 23:59:59 Payment 7 was refused|

        <14>2025-12-31 23:59:59 sw1 su: failed
        2025-12-31T23:59:59Z app=su host=sw1 |failed|

        <11>Processing items[3] failed
        now host=192.0.2.7 |Processing items[3] failed|

        <11>order-18 failed: no stock
        now host=192.0.2.7 |order-18 failed: no stock|

        <30>Dec 31 23:59:59 eth0 link is down
        2025-12-31T23:59:59Z host=192.0.2.7 |eth0 link is down|

        <30>Dec 31 23:59:59 client sudo: text
        2025-12-31T23:59:59Z app=sudo host=client |text|

        <30>2025-12-31 23:59:59 sw1 sshd[1]: error: kex
        2025-12-31T23:59:59Z app=sshd host=sw1 |error: kex| proc_id=1

        <11>shop.models.DoesNotExist: no order
        now host=192.0.2.7 |shop.models.DoesNotExist: no order|

        <11>Error: order 19 failed
        now host=192.0.2.7 |Error: order 19 failed|

        <11>java.io.IOException: closed
        now host=192.0.2.7 |java.io.IOException: closed|

        <30>Dec 31 23:59:59 MikroTik user admin logged in
        2025-12-31T23:59:59Z host=MikroTik |MikroTik user admin logged in|
        ",
    );
}

#[test]
fn a_clock_that_has_gone_back_or_is_in_a_zone_further_west_is_not_trusted_but_a_backlog_is() {
    let first = |messages: &[&str]| records_of(&in_utc(), messages).pop().expect("there is a record");
    assert!(first(&["<13>1 2010-01-01T00:00:00Z h a - - - x"]).starts_with("now "));
    let six_hours = "<13>Dec 31 18:00:29 h a: x";
    assert_eq!(first(&[six_hours]), "now app=a host=h |x| original_timestamp=Dec 31 18:00:29");
    assert_eq!(first(&["<13>Dec 31 17:50:00 h a: x", six_hours]), "2025-12-31T18:00:29Z app=a host=h |x|");
}

#[test]
fn byte_order_marks_and_trailers_are_removed_and_the_priority_becomes_level_and_metadata() {
    let mut encoder = encoder(&in_utc());
    add(&mut encoder, "\u{feff}<164>1 - h a - - - \u{feff}ERROR text\r\n\0", now());
    let record = stored::records(&encoder.batch().groups[0].body).next().expect("there is a record");
    assert_eq!((&*record.text, record.level()), (&b"ERROR text"[..], Some("warn")));
    let expected = [("severity", "warning"), ("facility", "local4"), ("sender_address", "192.0.2.7")];
    assert_eq!(record.metadata.iter().collect::<Vec<_>>(), expected);
}

#[test]
fn structured_data_above_the_limits_stays_in_the_text() {
    for data in [format!("[m{}]", r#" a="""#.repeat(101)), format!(r#"[{} a=""]"#, "m".repeat(65))] {
        let expected = format!("now app=a host=h |{data} x|");
        assert_eq!(records_of(&in_utc(), &[&format!("<13>1 - h a - - {data} x")]), [expected]);
    }
}

#[test]
fn identical_messages_get_distinct_times_also_in_the_next_batch() {
    let mut encoder = encoder(&in_utc());
    let mut times = Vec::new();
    for _ in 0..2 {
        for message in &["<13>Jan  1 00:00:29 h a: x"; 2] {
            add(&mut encoder, message, now());
        }
        times.extend(stored::records(&encoder.take_batch().groups[0].body).map(|record| now() - record.at));
    }
    assert_eq!(times, [1_000_000_000, 999_999_999, 999_999_998, 999_999_997]);
}

#[test]
fn the_settings_choose_the_time_and_its_zone() {
    let message = ["<13>Jan  1 01:00:00 h a: x"];
    let vienna = SyslogReceiver { time_zone: Some("Europe/Vienna".into()), ..in_utc() };
    assert_eq!(records_of(&vienna, &message), ["2026-01-01T00:00:00Z app=a host=h |x|"]);
    assert_eq!(records_of(&SyslogReceiver { time: TimeSource::Receipt, ..vienna }, &message), ["now app=a host=h |x|"]);
}

#[test]
fn labels_follow_every_field_that_the_rules_read() {
    let rule = |field: &str| Relabel { source_labels: vec![format!("__syslog_message_{field}")], ..Relabel::default() };
    let copy = |field, label: &str| Relabel { target_label: label.into(), ..rule(field) };
    let drop = Relabel { action: RelabelAction::Drop, regex: "cron".into(), ..rule("facility") };
    let map =
        Relabel { action: RelabelAction::LabelMap, regex: "__syslog_message_sd_m_(.*)".into(), ..Relabel::default() };
    let with = |relabel| SyslogReceiver { field_labels: Some(BTreeMap::new()), relabel, ..in_utc() };
    let messages = [r#"<10>1 - h a - - [m k="1"] x"#, r#"<14>1 - h a - - [m k="2"] x"#, "<74>1 - h a - - - x"];
    let labels = |config| -> Vec<String> {
        let records = records_of(&config, &messages);
        records
            .iter()
            .filter_map(|record| Some(record.split_once(' ')?.1.split_once(" sd_").unwrap_or(("-", "")).0.into()))
            .collect()
    };
    let by_severity = with(vec![drop.clone(), copy("severity", "level"), copy("hostname", "host")]);
    assert_eq!(labels(by_severity), ["host=h level=critical |x|", "host=h level=informational |x|"]);
    assert_eq!(labels(with(vec![drop.clone(), copy("sd_m_k", "k")])), ["k=1 |x|", "k=2 |x|"]);
    assert_eq!(labels(with(vec![drop, map])), ["k=1 |x|", "k=2 |x|"]);
    assert_eq!(records_of(&with(Vec::new()), &messages[2..]), ["now |x| hostname=h app_name=a"]);
}

#[test]
fn streams_are_limited_and_unused_ones_are_forgotten() {
    let mut encoder = encoder(&SyslogReceiver { max_streams: HOST_STREAMS_MAX + 1, ..in_utc() });
    for number in 0..HOST_STREAMS_MAX {
        add(&mut encoder, format!("<13>1 - noisy a{number} - - - x"), now());
    }
    let mut record_of = |host: &str, now| {
        encoder.take_batch();
        add(&mut encoder, format!("<13>1 - {host} new - - - x"), now);
        shown(encoder.batch()).concat().split_once(' ').expect("a record has a time").1.to_owned()
    };
    assert_eq!(record_of("noisy", now()), "|x| app=new host=noisy");
    assert!(record_of(&"h".repeat(2_000), now()).starts_with("|x| app=new host=hhh"));
    assert_eq!(record_of("b", now()), "app=new host=b |x|");
    assert_eq!(record_of("c", now()), "|x| app=new host=c");
    assert_eq!(record_of("b", now() + UNUSED_NS - 1), "app=new host=b |x|");
    for host in ["c", "noisy", "b"] {
        assert_eq!(record_of(host, now() + UNUSED_NS), format!("app=new host={host} |x|"));
    }
}

#[test]
#[ignore = "slow"]
fn damaged_messages_never_panic_and_each_is_one_record() {
    let seeds = [
        r#"<165>1 2025-12-31T23:59:15.003+01:00 h a 812 ID47 [r@1 ip="a\"" é="é"][m n=""] é"#,
        "<189>8: core1: 000045: .Jan  1 00:59:59.1 CST: %LINK-3-UPDOWN: é",
        "<189>: 2025 Dec 31 23:59:59 WEST-FW1 a/b[12]: é",
    ];
    let mut encoder = encoder(&in_utc());
    let mut random = fastrand::Rng::with_seed(31);
    for seed in seeds.iter().cycle().take(60_000) {
        let mut message = seed.as_bytes().to_vec();
        for _ in 0..random.usize(1..4) {
            let at = random.usize(1..=message.len());
            let other = seed.as_bytes()[random.usize(..seed.len())];
            match random.u8(..8) {
                0 => message.truncate(at),
                1 => message.insert(at, random.u8(..)),
                2..5 if at < message.len() => _ = message.remove(at),
                _ => message.insert(at, other),
            }
        }
        add(&mut encoder, &message, now());
        assert_eq!(shown(&encoder.take_batch()).len(), 1, "{}", message.escape_ascii());
    }
}
