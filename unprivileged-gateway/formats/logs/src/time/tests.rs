use super::layout::Layout;
use super::timeline::Timeline;
use super::*;
use crate::cri::{time_ns, time_text};
use proptest::prelude::*;

const NOW: &str = "2026-11-01T12:00:00Z";

fn read_at(text: &str) -> Reference {
    let at = time_ns(text.as_bytes()).unwrap();
    Reference::of_receipt(at)
}

/// Completes a time on a machine in Vienna.
fn shown(written: Option<Written>, zone: Option<&TimeZone>, reference: Reference) -> String {
    let at = written.and_then(|written| written.resolve(zone, &super::zone("Europe/Vienna").unwrap(), reference));
    at.map_or("none".to_owned(), |at| time_text(at).to_string())
}

#[test]
fn the_usual_forms_are_found_at_the_start_of_a_line() {
    let table = [
        ("2026-03-01T10:00:00.123456789123Z x", "2026-03-01T10:00:00.123456789Z"),
        ("2026-03-01T10:00:00+05:30", "2026-03-01T04:30:00Z"),
        ("2026-03-01 10:00:00,5 ERROR", "2026-03-01T09:00:00.5Z"),
        ("2026-07-01 10:00:00 - app - INFO", "2026-07-01T08:00:00Z"),
        ("2026-03-01 10:00:00.345 PST [77] LOG:  x", "2026-03-01T18:00:00.345Z"),
        ("2026-03-01 10:00:00.345 -03 [77] LOG:  x", "2026-03-01T13:00:00.345Z"),
        ("2026-03-01 10:00:00 -0800 PST", "2026-03-01T18:00:00Z"),
        ("2026/03/01 10:00:00 AMQP is down", "2026-03-01T09:00:00Z"),
        ("[2026-03-01 10:00:00] app.ERROR", "2026-03-01T09:00:00Z"),
        ("E, [2026-03-01T10:00:00.000001 #7] ERROR", "2026-03-01T09:00:00.000001Z"),
        ("1:M 01 Mar 2026 10:00:00.123 * Ready", "2026-03-01T09:00:00.123Z"),
        ("01-Mar-2026 10:00:00.123 SEVERE", "2026-03-01T09:00:00.123Z"),
        ("[01/Mar/2026:10:00:00 +0200]", "2026-03-01T08:00:00Z"),
        ("Sun, 01 Mar 2026 10:00:00 GMT", "2026-03-01T10:00:00Z"),
        ("[Sun Mar 01 10:00:00.5 2026] [php:error]", "2026-03-01T09:00:00.5Z"),
        ("Mar 01, 2026 12:30:00 AM shop.Orders", "2026-02-28T23:30:00Z"),
        ("Mar 01, 2026 1:30:00 PM shop.Orders", "2026-03-01T12:30:00Z"),
        ("Mar  1 10:00:00 host sshd[1]:", "2026-03-01T09:00:00Z"),
        ("Dec 31 10:00:00 host sshd[1]:", "2025-12-31T09:00:00Z"),
        ("Feb 29 10:00:00 host sshd[1]:", "2024-02-29T09:00:00Z"),
        ("1772359200.125    17 192.0.2.7 TCP_MISS", "2026-03-01T10:00:00.125Z"),
        ("2026-03-01 07:00:00.000 GMT-03:00 ERROR", "2026-03-01T10:00:00Z"),
        ("Sun Mar 01 2026 05:00:00 GMT-0500 (Eastern Standard Time)", "2026-03-01T10:00:00Z"),
        ("2026-03-01 18:00:00 UTC+8 x", "2026-03-01T10:00:00Z"),
        ("[01-Mar-2026 05:00:00 America/New_York] x", "2026-03-01T10:00:00Z"),
        ("2026-03-01 11:00:00:123 +0100 x", "2026-03-01T10:00:00.123Z"),
        ("2026-03-01 10:00:00 -10 points", "2026-03-01T09:00:00Z"),
        ("2026-03-01  9:00:00 7 [Note]", "2026-03-01T08:00:00Z"),
        ("01.03.2026 10:00:00 x", "2026-03-01T09:00:00Z"),
        ("2026-11-01 05:59:00 CST x", "2026-11-01T11:59:00Z"),
        ("2026-11-01 19:59:00 CST x", "2026-11-01T11:59:00Z"),
        ("2026-03-01 10:00:00 IST x", "none"),
        ("Sun Mar  1 13:00:00 +03 2020 x", "2020-03-01T10:00:00Z"),
        ("2026-03-01 05:00:00 (EST) x", "2026-03-01T10:00:00Z"),
        ("2026-03-01 03:45:00 p.m. NPT x", "2026-03-01T10:00:00Z"),
        ("2026:03:01-11:00:00 utm", "2026-03-01T10:00:00Z"),
        ("[PDT Mar 1 10:00:00] x", "none"),
        ("backup 2026-03-01 10:00:00 was removed", "none"),
        ("1772359200 bytes", "none"),
        ("2026-02-30 10:00:00", "none"),
        ("2026-03-01 25:00:00", "none"),
        ("2026-11-01T12:11:00Z is still to come", "none"),
        ("1970-01-01T00:00:00Z", "none"),
    ];
    for (line, expected) in table {
        assert_eq!(shown(in_text(line.as_bytes()), None, read_at(NOW)), expected, "{line}");
    }
}

#[test]
fn the_unit_of_a_number_follows_from_its_size() {
    for number in ["1772359200.5", "1772359200500", "1772359200500000", "1772359200500000000", "1.7723592005e+09"] {
        assert_eq!(shown(in_field(number.as_bytes()), None, read_at(NOW)), "2026-03-01T10:00:00.5Z", "{number}");
    }
    for number in ["12.5", "", "17723592005", "123456789", "-1772359200", "1772359200x", "1e200"] {
        assert_eq!(in_field(number.as_bytes()), None, "{number}");
    }
}

#[test]
fn go_and_strftime_layouts_are_read() {
    let table = [
        ("2006-01-02 15:04:05", "2026-07-01 12:00:00 done", "2026-07-01T10:00:00Z"),
        ("2006-01-02 15:04:05", "2026-07-01 12:00:00.25", "2026-07-01T10:00:00.25Z"),
        ("2006-01-02T15:04:05.999999999Z07:00", "2026-07-01T12:00:00Z", "2026-07-01T12:00:00Z"),
        ("02.01.2006 15:04:05,000", "01.07.2026 12:00:00,250", "2026-07-01T10:00:00.25Z"),
        ("02/Jan/2006:15:04:05 -0700", "01/Jul/2026:12:00:00 -0100", "2026-07-01T13:00:00Z"),
        ("Mon Jan _2 15:04:05 MST 2006", "Wed Jul  1 12:00:00 EDT 2026", "2026-07-01T16:00:00Z"),
        ("1/2/06 3:04PM", "7/1/26 1:30PM", "2026-07-01T11:30:00Z"),
        ("20060102150405", "20260701120000", "2026-07-01T10:00:00Z"),
        ("%d.%m.%Y %H:%M:%S.%f", "01.07.2026 12:00:00.250", "2026-07-01T10:00:00.25Z"),
        ("%F %T%.3f %:z", "2026-07-01 12:00:00.250 +00:00", "2026-07-01T12:00:00.25Z"),
        ("%B %-d %I:%M %p", "July 1 12:00 pm", "2026-07-01T10:00:00Z"),
        ("unix_ms", "1772359200500", "2026-03-01T10:00:00.5Z"),
        ("%s", "86400", "1970-01-02T00:00:00Z"),
        ("%s.%L", "1772359200.500", "2026-03-01T10:00:00.5Z"),
        ("1/2/06 15:04:05:000 MST", "3/1/26 10:00:00:362 EST", "2026-03-01T15:00:00.362Z"),
        ("%Y-%m-%dT%H:%M:%S.%LZ", "2026-03-01T10:00:00.000Z", "2026-03-01T10:00:00Z"),
        ("%H:%M:%S", "12:59:00", "2026-11-01T11:59:00Z"),
        ("15:04:05", "14:00:00", "2026-10-31T13:00:00Z"),
        ("%Y-%m-%d", "01.07.2026", "none"),
    ];
    for (layout, text, expected) in table {
        let written = Layout::new(layout).unwrap().read(text.as_bytes());
        assert_eq!(shown(written, None, read_at(NOW)), expected, "{layout}");
    }
    for (layout, why) in [("yyyy-MM-dd", "no month"), ("%Y-%m-%d %Q", "`%Q`"), ("%m-%d %", "ends within")] {
        assert!(Layout::new(layout).unwrap_err().contains(why), "{layout}");
    }
}

#[test]
fn a_time_without_a_zone_takes_the_configured_one_or_the_one_that_the_runtime_shows() {
    let written = in_text(b"2026-11-01 17:29:59");
    let runtime = Reference { is_of_writing: true, ..read_at(NOW) };
    assert_eq!(shown(written, None, runtime), "2026-11-01T11:59:59Z");
    assert_eq!(shown(written, zone("+09:00").as_ref(), runtime), "2026-11-01T08:29:59Z");
    assert_eq!(shown(written, None, read_at(NOW)), "none", "in Vienna it is still to come");
    let twice = in_text(b"2026-10-25 02:30:00");
    for expected in ["2026-10-25T00:30:00Z", "2026-10-25T01:30:00Z"] {
        assert_eq!(shown(twice, None, read_at(expected)), expected);
    }
    let in_china = shown(in_text(b"2026-03-01 18:00:00 CST"), zone("Asia/Shanghai").as_ref(), read_at(NOW));
    assert_eq!(in_china, "2026-03-01T10:00:00Z");
    assert!(zone("UTC").is_some() && zone("Europe/Wien").is_none());
}

#[test]
fn records_get_distinct_times_and_those_without_one_follow_the_record_before() {
    const SECOND: u64 = 1_000_000_000;
    let mut timeline = Timeline::default();
    let now = read_at(NOW);
    assert_eq!(timeline.place(None, now), now.at);
    let placed = [Some(5), Some(5), None, Some(6), Some(5)].map(|own| timeline.place(own.map(|s| s * SECOND), now));
    assert_eq!(placed, [5 * SECOND, 5 * SECOND + 1, 5 * SECOND + 2, 6 * SECOND, 5 * SECOND + 3]);
    assert_eq!(timeline.place(None, Reference { is_of_writing: true, ..now }), now.at);
    let later = Reference { at: now.at + 60 * SECOND, ..now };
    assert_eq!(timeline.place(None, later), later.at);
    let mut resumed = Timeline::resumed_at(4096);
    assert!((5 * SECOND + 1000..5 * SECOND + 1_000_000).contains(&resumed.place(Some(5 * SECOND), now)));
    assert_eq!(resumed.place(Some(6 * SECOND), now), 6 * SECOND);
}

proptest! {
    #[test]
    fn any_text_and_layout_never_panic(
        text in "(2026|Mar|Sun|[0-9]{1,3}|[-/:., TZ+e\\[]|PM){0,16}",
        layout in "[%0-9YmdfZ_.,Jan -]{0,12}",
    ) {
        let by_layout = Layout::new(&format!("{layout}0102")).ok().and_then(|layout| layout.read(text.as_bytes()));
        for written in [in_text(text.as_bytes()), in_field(text.as_bytes()), by_layout] {
            shown(written, None, read_at(NOW));
        }
    }
}
