//! Translates the time layouts of other collectors to those of `parse`.
//!
//! The errors are sentences for the report.

/// The layouts that Alloy and Promtail know by name.
const NAMED: [(&str, &str); 14] = [
    ("ANSIC", "Mon Jan _2 15:04:05 2006"),
    ("UnixDate", "Mon Jan _2 15:04:05 MST 2006"),
    ("RubyDate", "Mon Jan 02 15:04:05 -0700 2006"),
    ("RFC822", "02 Jan 06 15:04 MST"),
    ("RFC822Z", "02 Jan 06 15:04 -0700"),
    ("RFC850", "Monday, 02-Jan-06 15:04:05 MST"),
    ("RFC1123", "Mon, 02 Jan 2006 15:04:05 MST"),
    ("RFC1123Z", "Mon, 02 Jan 2006 15:04:05 -0700"),
    ("RFC3339", "rfc3339"),
    ("RFC3339Nano", "rfc3339"),
    ("Unix", "unix"),
    ("UnixMs", "unix_ms"),
    ("UnixUs", "unix_us"),
    ("UnixNs", "unix_ns"),
];

/// The Collector's layouts of the type `epoch`.
const EPOCH: [(&str, &str); 7] = [
    ("s", "unix"),
    ("ms", "unix_ms"),
    ("us", "unix_us"),
    ("ns", "unix_ns"),
    ("s.ms", "unix"),
    ("s.us", "unix"),
    ("s.ns", "unix"),
];

/// The Collector's directives in Go's notation. They cannot be copied, because `%s`, `%j` and others have a different
/// meaning in strftime.
const DIRECTIVES: [(char, &str); 34] = [
    ('Y', "2006"),
    ('y', "06"),
    ('m', "01"),
    ('q', "1"),
    ('b', "Jan"),
    ('h', "Jan"),
    ('B', "January"),
    ('d', "02"),
    ('e', "_2"),
    ('g', "2"),
    ('a', "Mon"),
    ('A', "Monday"),
    ('H', "15"),
    ('l', "3"),
    ('I', "03"),
    ('p', "PM"),
    ('P', "pm"),
    ('M', "04"),
    ('S', "05"),
    ('L', "999"),
    ('f', "999999"),
    ('s', "999999999"),
    ('Z', "MST"),
    ('z', "Z0700"),
    ('i', "-07"),
    ('j', "-07:00"),
    ('D', "01/02/2006"),
    ('x', "01/02/2006"),
    ('F', "2006-01-02"),
    ('T', "15:04:05"),
    ('X', "15:04:05"),
    ('R', "15:04"),
    ('t', "\t"),
    ('c', "Mon Jan 02 15:04:05 2006"),
];

fn find<K: PartialEq>(table: &[(K, &'static str)], key: &K) -> Option<&'static str> {
    table.iter().find(|(name, _)| name == key).map(|(_, layout)| *layout)
}

/// Translates a `format` of Alloy or Promtail.
pub(crate) fn of_loki(format: &str) -> Result<String, String> {
    find(&NAMED, &format).map_or_else(|| go(format), |layout| Ok(layout.to_owned()))
}

/// Translates a `layout` of the Collector, which has this `layout_type`.
pub(crate) fn of_collector(kind: &str, layout: &str) -> Result<String, String> {
    match kind {
        "gotime" => go(layout),
        "epoch" => find(&EPOCH, &layout).map(str::to_owned).ok_or_else(|| format!("`{layout}` is not a unit of time")),
        "strptime" => {
            let mut out = String::new();
            let mut chars = layout.chars();
            while let Some(c) = chars.next() {
                if c != '%' {
                    out.push(c);
                    continue;
                }
                let name = chars.next().unwrap_or(c);
                out += find(&DIRECTIVES, &name).ok_or_else(|| format!("`%{name}` in its layout is not supported"))?;
            }
            go(&out)
        }
        _ => Err(format!("the layout type `{kind}` is not supported")),
    }
}

/// Accepts a layout that the gateway recognises as one in Go's notation, and that has a date.
fn go(layout: &str) -> Result<String, String> {
    let rest = layout.replace("2006", "").replace("15", "");
    let has_date = (rest.contains("Jan") || rest.contains('1')) && rest.contains('2');
    if layout.contains('%') || !has_date || !["2006", "15:04", "Jan"].iter().any(|part| layout.contains(part)) {
        return Err(format!("`{layout}` is not a Go layout with a month and a day"));
    }
    Ok(layout.to_owned())
}
