//! Parses IP networks as users write them.

use ipnet::IpNet;
use std::net::IpAddr;

/// Parses `ADDRESS/LENGTH`. Unlike `ipnet`, it accepts leading zeros as in `192.168.001.0/24`, and reads them as
/// decimal.
pub fn parse(text: &str) -> Option<IpNet> {
    let (address, length) = text.split_once('/')?;
    // An IPv6 address may end with an IPv4 address.
    let (groups, end) = address.split_at(address.rfind(':').map_or(0, |colon| colon + 1));
    let address = if end.contains('.') {
        let octets: Option<Vec<String>> = end.split('.').map(|octet| Some(decimal(octet)?.to_string())).collect();
        format!("{groups}{}", octets?.join(".")).parse()
    } else {
        address.parse()
    };
    IpNet::new(address.ok()?, decimal(length)?).ok()
}

/// Like [`parse`], but also accepts a single address without leading zeros, as the network that has only this address.
pub fn parse_or_address(text: &str) -> Option<IpNet> {
    parse(text).or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from))
}

fn decimal(digits: &str) -> Option<u8> {
    if digits.starts_with('+') { None } else { digits.parse().ok() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leading_zeros_are_decimal() {
        let table = [
            ("10.0.0.0/8", "10.0.0.0/8"),
            ("010.000.0.0/08", "10.0.0.0/8"),
            ("192.168.001.5/24", "192.168.1.5/24"),
            ("2001:0db8::/32", "2001:db8::/32"),
            ("::ffff:010.0.0.0/104", "::ffff:10.0.0.0/104"),
        ];
        for (text, expected) in table {
            assert_eq!(parse(text).map(|network| network.to_string()).as_deref(), Some(expected));
        }
    }

    #[test]
    fn other_text_is_no_network() {
        for text in ["", "10.0.0.0", "10.0.0/8", "10.0.0.256/8", "10.0.0.+1/8", "10.0.0.0/33", "::/129", "a.example/8"]
        {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
