//! Collects socket and protocol statistics.
//!
//! The fields keep the kernel's spelling and only get a prefix, as in node-exporter. Without IPv6, some files do not
//! exist. Their series are then missing, which is not an error.

use super::SampleWriter;
use super::files::{HostReadError, Reason, Root, malformed, number};
use super::kernel::is_name;
use metrics::series::Type::{Gauge, Unknown};

/// The protocol fields that node-exporter exports by default.
const PROTOCOL_FIELDS: [(&str, &[&str]); 10] = [
    ("Icmp", &["InErrors", "InMsgs", "OutMsgs"]),
    ("Icmp6", &["InErrors", "InMsgs", "OutMsgs"]),
    ("Ip", &["Forwarding"]),
    ("Ip6", &["InOctets", "OutOctets"]),
    ("IpExt", &["InOctets", "OutOctets"]),
    ("Tcp", &["ActiveOpens", "InSegs", "OutSegs", "OutRsts", "PassiveOpens", "RetransSegs", "CurrEstab", "InErrs"]),
    (
        "TcpExt",
        &[
            "ListenDrops",
            "ListenOverflows",
            "SyncookiesFailed",
            "SyncookiesRecv",
            "SyncookiesSent",
            "TCPSynRetrans",
            "TCPTimeouts",
        ],
    ),
    ("Udp", UDP),
    ("Udp6", UDP),
    ("UdpLite", &["InErrors"]),
];
const UDP: &[&str] = &["InDatagrams", "OutDatagrams", "InErrors", "NoPorts", "RcvbufErrors", "SndbufErrors"];

pub(super) fn protocols(root: &Root, out: &mut SampleWriter<'_>) -> Result<(), HostReadError> {
    let mut found = Vec::new();
    for file in ["net/netstat", "net/snmp"] {
        parse_line_pairs(file, &root.read(file)?, &mut found)?;
    }
    if let Some(text) = optional(root.read("net/snmp6"))? {
        parse_single_lines(&text, &mut found)?;
    }
    for (protocol, field, value) in found {
        let help = format!("Statistic {protocol}{field}.");
        out.one(&format!("node_netstat_{protocol}_{field}"), Unknown, &help, value);
    }
    Ok(())
}

fn is_wanted(protocol: &str, field: &str) -> bool {
    // UdpLite6 has the same single field as UdpLite.
    let protocol = if protocol == "UdpLite6" { "UdpLite" } else { protocol };
    PROTOCOL_FIELDS.iter().any(|(known, fields)| *known == protocol && fields.contains(&field))
}

/// Parses pairs of lines such as `Tcp: names...` and `Tcp: numbers...`.
fn parse_line_pairs(file: &str, text: &str, found: &mut Vec<(String, String, f64)>) -> Result<(), HostReadError> {
    let lines: Vec<&str> = text.lines().collect();
    for pair in lines.chunks(2) {
        let parsed = (|| {
            let [names, values] = pair else { return None };
            let (protocol, names) = names.split_once(':')?;
            let (again, values) = values.split_once(':')?;
            (protocol == again).then_some((protocol, names, values))
        })();
        let (protocol, names, values) =
            parsed.ok_or_else(|| malformed(file, "a line of names followed by a line of values"))?;
        for (name, value) in names.split_ascii_whitespace().zip(values.split_ascii_whitespace()) {
            if is_wanted(protocol, name) {
                let value = number(value).ok_or_else(|| malformed(file, "a number"))?;
                found.push((protocol.to_owned(), name.to_owned(), value));
            }
        }
    }
    Ok(())
}

/// Parses lines such as `Udp6InDatagrams  123`.
fn parse_single_lines(text: &str, found: &mut Vec<(String, String, f64)>) -> Result<(), HostReadError> {
    for line in text.lines() {
        let mut words = line.split_ascii_whitespace();
        let (Some(key), Some(value)) = (words.next(), words.next()) else { continue };
        let Some((protocol, field)) = key.split_once('6').map(|(stem, field)| (format!("{stem}6"), field)) else {
            continue;
        };
        if is_wanted(&protocol, field) {
            let value = number(value).ok_or_else(|| malformed("net/snmp6", "a number"))?;
            found.push((protocol, field.to_owned(), value));
        }
    }
    Ok(())
}

pub(super) fn sockets(root: &Root, out: &mut SampleWriter<'_>) -> Result<(), HostReadError> {
    let mut rows = Vec::new();
    for file in ["net/sockstat", "net/sockstat6"] {
        let Some(text) = optional(root.read(file))? else { continue };
        for line in text.lines() {
            let (protocol, rest) =
                line.split_once(':').ok_or_else(|| malformed(file, "a protocol name on each line"))?;
            let words: Vec<&str> = rest.split_ascii_whitespace().collect();
            for pair in words.chunks(2) {
                let value = pair.get(1).copied().and_then(number).ok_or_else(|| malformed(file, "a number"))?;
                rows.push((protocol.to_owned(), pair[0].to_owned(), value));
            }
        }
    }
    for (protocol, field, value) in rows.iter().filter(|(protocol, field, _)| is_name(protocol) && is_name(field)) {
        if protocol == "sockets" && field == "used" {
            out.one("node_sockstat_sockets_used", Gauge, "Number of IPv4 sockets in use.", *value);
            continue;
        }
        let help = format!("Number of {protocol} sockets in state {field}.");
        out.one(&format!("node_sockstat_{protocol}_{field}"), Gauge, &help, *value);
        if field == "mem" {
            let help = format!("Number of {protocol} sockets in state mem_bytes.");
            out.one(&format!("node_sockstat_{protocol}_mem_bytes"), Gauge, &help, *value * page_bytes());
        }
    }
    Ok(())
}

fn page_bytes() -> f64 {
    let bytes = nix::unistd::sysconf(nix::unistd::SysconfVar::PAGE_SIZE).ok().flatten();
    bytes.map_or(4096.0, |bytes| bytes as f64)
}

/// Maps a missing file to `None`, because not every kernel has it.
fn optional(read: Result<String, HostReadError>) -> Result<Option<String>, HostReadError> {
    match read {
        Ok(text) => Ok(Some(text)),
        Err(unread) if unread.reason == Reason::Missing => Ok(None),
        Err(unread) => Err(unread),
    }
}
