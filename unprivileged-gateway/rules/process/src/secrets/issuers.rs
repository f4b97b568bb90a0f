//! Tells card and account numbers from other numbers by the prefixes and lengths that their issuers use.
//!
//! One number in ten has a valid check digit by chance, so that alone would hide many times and IDs.

use expression::functions::has_luhn_digit;
use std::ops::{Range, RangeInclusive};

/// No card number or IBAN is shorter than this without its separators, so shorter candidates are never tested.
const CHARACTERS_MIN: usize = 13;
/// The distance at which a word says what a number is.
const CONTEXT_BYTES: usize = 32;
const CARD_WORDS: [&[u8]; 8] = [b"card", b"pan", b"cc", b"credit", b"visa", b"maestro", b"karte", b"carte"];

/// The first four digits of the cards of each network, with their lengths.
const NETWORKS: [(RangeInclusive<u32>, RangeInclusive<usize>); 12] = [
    (2200..=2204, 16..=19), // Mir
    (2221..=2720, 16..=16), // Mastercard
    (3000..=3059, 14..=19), // Diners Club
    (3400..=3499, 15..=15), // American Express
    (3528..=3589, 16..=19), // JCB
    (3600..=3699, 14..=19), // Diners Club
    (3700..=3799, 15..=15), // American Express
    (3800..=3999, 14..=19), // Diners Club
    (4000..=4999, 13..=19), // Visa
    (5000..=5099, 13..=19), // Maestro
    (5100..=5599, 16..=16), // Mastercard
    (5600..=6999, 13..=19), // Maestro, Discover, UnionPay and RuPay
];

/// Each country that has IBANs, followed by their length.
const IBAN_LENGTHS: &str = "AD24 AE23 AL28 AT20 AZ28 BA20 BE16 BG22 BH22 BI27 BR29 BY28 CH21 CR22 CY28 CZ24 DE22 DJ27 \
    DK18 DO28 EE20 EG29 ES24 FI18 FK18 FO18 FR27 GB22 GE22 GI23 GL18 GR27 GT28 HN28 HR21 HU28 IE22 IL23 IQ23 IS26 IT27 \
    JO30 KW30 KZ20 LB28 LC32 LI21 LT20 LU20 LV21 LY25 MC27 MD24 ME22 MK19 MN20 MR27 MT31 MU30 NI28 NL18 NO15 OM23 PK24 \
    PL28 PS29 PT25 QA29 RO24 RS22 RU33 SA24 SC31 SD18 SE24 SI19 SK24 SM27 SO23 ST25 SV28 TL23 TN24 TR26 UA29 VA22 VG24 \
    XK20 YE30";

/// Returns the card number with which a match begins. `is_named` says that the rule names the field that holds it.
pub(super) fn card(text: &[u8], found: Range<usize>, is_named: bool) -> Option<Range<usize>> {
    let before = &text[..found.start];

    longest_valid(text, found.clone(), |written, digits| {
        let prefix = digits[..4].iter().fold(0, |number, digit| 10 * number + u32::from(digit - b'0'));
        let is_issued =
            NETWORKS.iter().any(|(first, lengths)| first.contains(&prefix) && lengths.contains(&digits.len()));
        if !is_issued || !has_luhn_digit(digits) {
            return false;
        }

        let is_usual = has_usual_length(prefix, digits.len());
        let is_grouped = written.len() > digits.len();
        let after = &text[found.start + written.len()..];
        let looks_like_card = (is_usual || is_grouped) && !is_identifier(before, after, is_grouped);
        looks_like_card || is_named || is_called_card(before)
    })
}

/// `prefix` is the first four digits. Other lengths are so rare for cards, and so common for IDs, that they need
/// further evidence.
fn has_usual_length(prefix: u32, length: usize) -> bool {
    let first_two = prefix / 100;
    match length {
        14 => matches!(first_two, 30 | 36 | 38), // Diners Club
        15 => matches!(first_two, 34 | 37),      // American Express
        16 => true,
        19 => first_two == 62, // UnionPay
        _ => false,
    }
}

fn is_called_card(before: &[u8]) -> bool {
    let near = before[before.len().saturating_sub(CONTEXT_BYTES)..].to_ascii_lowercase();
    near.split(|byte| !byte.is_ascii_alphabetic()).any(|word| word != b"discard" && is_card_word(word))
}

/// The longer words also count at the start or the end of another, as in `cardnumber`.
fn is_card_word(word: &[u8]) -> bool {
    CARD_WORDS
        .iter()
        .any(|known| word == *known || known.len() > 3 && (word.starts_with(known) || word.ends_with(known)))
}

/// Whether a number is the value of an ID, or a part of a longer name or number.
fn is_identifier(before: &[u8], after: &[u8], is_grouped: bool) -> bool {
    is_part_of_longer_name(before, after) || (!is_grouped && follows_key_of_id(before))
}

/// Whether the text continues on either side of a number N, as in `order-N`, `N_old` or `N.5`.
fn is_part_of_longer_name(before: &[u8], after: &[u8]) -> bool {
    if matches!(before, [.., previous, b'_' | b'-'] if is_in_name(*previous)) {
        return true;
    }
    match after {
        [b'_' | b'-', next, ..] => is_in_name(*next),
        [b'.', next, ..] => next.is_ascii_digit(),
        _ => false,
    }
}

fn is_in_name(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}

/// Keys such as `userID`, `userId` and `user_id` name an ID, but `PAID` and `paid` do not.
fn follows_key_of_id(before: &[u8]) -> bool {
    let signs = before.iter().rev().take(CONTEXT_BYTES).take_while(|byte| b" =:\"'\\".contains(byte)).count();
    match before[..before.len() - signs] {
        [.., other, b'I', b'D'] => !other.is_ascii_uppercase(),
        [.., b'I', b'd'] | [b'i', b'd'] | [b'I', b'D'] => true,
        [.., other, b'i', b'd'] => !other.is_ascii_alphabetic(),
        _ => false,
    }
}

/// Returns the IBAN with which a match begins.
pub(super) fn iban(text: &[u8], found: Range<usize>, _: bool) -> Option<Range<usize>> {
    longest_valid(text, found, |_, iban| {
        // The check moves the first four characters to the end, reads A to Z as 10 to 35, and divides by 97.
        let values = iban[4..].iter().chain(&iban[..4]).filter_map(|byte| char::from(*byte).to_digit(36));
        let remainder = values.fold(0, |rest, value| (rest * if value < 10 { 10 } else { 100 } + value) % 97);

        remainder == 1 && IBAN_LENGTHS.contains(&format!("{}{}", String::from_utf8_lossy(&iban[..2]), iban.len()))
    })
}

/// A match may include the next word, so it is also tried without its last groups. The test gets each candidate as it
/// is written, and without its separators.
fn longest_valid(text: &[u8], found: Range<usize>, is_valid: impl Fn(&[u8], &[u8]) -> bool) -> Option<Range<usize>> {
    // Digits after a decimal point or within a longer word are something else.
    if matches!(text[..found.start], [.., b'0'..=b'9', b'.'] | [.., b'0'..=b'9' | b'A'..=b'Z' | b'a'..=b'z']) {
        return None;
    }

    for end in (found.start + 1..=found.end).rev() {
        let ends_group = text[end - 1].is_ascii_alphanumeric() && !text.get(end).is_some_and(u8::is_ascii_alphanumeric);
        if !ends_group {
            continue;
        }

        let written = &text[found.start..end];
        let characters: Vec<u8> = written.iter().copied().filter(u8::is_ascii_alphanumeric).collect();
        if characters.len() >= CHARACTERS_MIN && is_valid(written, &characters) {
            return Some(found.start..end);
        }
    }
    None
}
