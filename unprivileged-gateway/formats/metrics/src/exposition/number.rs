//! Parses the numbers of expositions, accepting the same decimal input as Go's `strconv.ParseFloat`.
//!
//! [`leading`] parses short decimals with one multiplication, which is exact if the mantissa and the power of ten are
//! both exact doubles (Clinger's fast path). Longer or unusual forms go to [`whole`], which calls the standard library
//! and then rejects the forms that Go rejects.

/// The powers of ten that a double represents exactly.
const POWERS: [f64; 23] = [
    1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14, 1e15, 1e16, 1e17, 1e18, 1e19, 1e20,
    1e21, 1e22,
];
/// This many decimal digits always fit into 64 bits.
const DIGITS_MAX: usize = 19;
/// Integers up to this value are exact doubles.
const MANTISSA_MAX: u64 = 1 << 53;

/// Go's shortest format uses an exponent from this power of ten upwards, and below 1e-4.
const GO_PLAIN_MAX: i32 = 6;

/// The bit pattern that Prometheus stores for a parsed NaN.
pub const NAN: u64 = 0x7ff8_0000_0000_0001;

/// Parses the number at the start of `text` and returns it with its length. The caller checks the delimiter. Returns
/// `None` if the fast path does not apply; use [`whole`] then.
#[inline]
pub fn leading(text: &[u8]) -> Option<(f64, usize)> {
    let digit = |at: usize| text.get(at).map(|byte| byte.wrapping_sub(b'0')).filter(|digit| *digit < 10);
    let negative = text.first() == Some(&b'-');
    let begin = usize::from(negative);
    let mut at = begin;
    let mut mantissa = 0u64;
    while let Some(digit) = digit(at) {
        mantissa = mantissa.wrapping_mul(10).wrapping_add(u64::from(digit));
        at += 1;
    }
    let mut digits = at - begin;
    let mut power = 0i32;
    if text.get(at) == Some(&b'.') {
        at += 1;
        let point = at;
        while let Some(digit) = digit(at) {
            mantissa = mantissa.wrapping_mul(10).wrapping_add(u64::from(digit));
            at += 1;
        }
        digits += at - point;
        power = -i32::try_from(at - point).ok()?;
    }
    if digits == 0 || digits > DIGITS_MAX || mantissa > MANTISSA_MAX {
        return None;
    }
    if let Some(b'e' | b'E') = text.get(at) {
        let sign = text.get(at + 1);
        at += if let Some(b'+' | b'-') = sign { 2 } else { 1 };
        let begin = at;
        let mut exponent = 0i32;
        while let Some(digit) = digit(at) {
            exponent = exponent.wrapping_mul(10).wrapping_add(i32::from(digit));
            at += 1;
        }
        if !(1..=3).contains(&(at - begin)) {
            return None;
        }
        power += if sign == Some(&b'-') { -exponent } else { exponent };
    }
    let scale = *POWERS.get(power.unsigned_abs() as usize)?;
    let value = if power < 0 { mantissa as f64 / scale } else { mantissa as f64 * scale };
    Some((if negative { -value } else { value }, at))
}

/// Parses all of `text`. Like Prometheus, it rejects `1e400`, `+NaN`, `0x1p4`, `1_000` and the empty string.
pub fn whole(text: &[u8]) -> Option<f64> {
    if let Some((value, length)) = leading(text)
        && length == text.len()
    {
        return Some(value);
    }
    let value: f64 = std::str::from_utf8(text).ok()?.parse().ok()?;
    let is_inf_literal = text.iter().any(|byte| byte.eq_ignore_ascii_case(&b'n'));
    if value.is_nan() {
        return (!text.starts_with(b"+") && !text.starts_with(b"-")).then_some(f64::from_bits(NAN));
    }
    (value.is_finite() || is_inf_literal).then_some(value)
}

/// Formats a value of `le` or `quantile` as OpenMetrics and Prometheus 3 do: 1 is `1.0`, and a million is `1e+06`.
pub fn canonical(value: f64) -> String {
    if value.is_nan() {
        return "NaN".to_owned();
    }
    if value.is_infinite() {
        return if value > 0.0 { "+Inf" } else { "-Inf" }.to_owned();
    }
    // This gives the shortest digits that round-trip, and the exponent.
    let scientific = format!("{value:e}");
    let (digits, power) = scientific.split_once('e').unwrap_or((&scientific, "0"));
    let power: i32 = power.parse().unwrap_or(0);
    if value != 0.0 && !(-4..GO_PLAIN_MAX).contains(&power) {
        let sign = if power < 0 { '-' } else { '+' };
        return format!("{digits}e{sign}{:02}", power.unsigned_abs());
    }
    let plain = value.to_string();
    if plain.contains('.') { plain } else { plain + ".0" }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(4096))]

        #[test]
        fn fast_and_slow_path_agree_to_the_bit(
            text in prop_oneof![
                "-?[0-9]{0,20}\\.?[0-9]{0,8}([eE][+-]?[0-9]{0,3})?",
                any::<f64>().prop_map(|v| format!("{v:e}")),
            ]
        ) {
            let parsed: Option<f64> = text.parse().ok();
            match leading(text.as_bytes()) {
                Some((value, length)) if length == text.len() => {
                    prop_assert_eq!(Some(value.to_bits()), parsed.map(f64::to_bits), "{}", text);
                }
                _ => {}
            }
            prop_assert_eq!(whole(text.as_bytes()), parsed.filter(|v| v.is_finite()), "{}", text);
        }
    }

    #[test]
    fn numbers_that_go_rejects_are_rejected() {
        for text in
            ["", ".", "-", "+", "e5", "1e", "1e400", "-1e400", "+NaN", "-nan", "0x10", "0x1p4", "1_000", "infi", "1 "]
        {
            assert_eq!(whole(text.as_bytes()), None, "{text}");
        }
        for (text, value) in
            [("5.", 5.0), (".5", 0.5), ("+1E3", 1000.0), ("iNf", f64::INFINITY), ("-infinity", f64::NEG_INFINITY)]
        {
            assert_eq!(whole(text.as_bytes()), Some(value), "{text}");
        }
        assert_eq!(whole(b"nan").map(f64::to_bits), Some(NAN));
        assert_eq!(whole(b"-0").map(f64::to_bits), Some((-0.0f64).to_bits()));
    }

    #[test]
    fn bounds_are_written_as_prometheus_3_writes_them() {
        let table = [
            (1.0, "1.0"),
            (0.0, "0.0"),
            (-1.0, "-1.0"),
            (0.005, "0.005"),
            (0.0001, "0.0001"),
            (0.00001, "1e-05"),
            (100_000.0, "100000.0"),
            (1e6, "1e+06"),
            (123_456_789.0, "1.23456789e+08"),
            (f64::INFINITY, "+Inf"),
            (f64::NEG_INFINITY, "-Inf"),
            (2.5e25, "2.5e+25"),
        ];
        for (value, text) in table {
            assert_eq!(canonical(value), text);
        }
    }
}
