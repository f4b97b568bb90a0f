//! Finds the numbers and IDs in a text, which the filter of keys holds.

use expression::query::NUMBER_DIGITS_MIN;
use std::ops::Range;

/// An ID is indexed by this many of its first digits.
const ID_PREFIX_DIGITS: usize = 8;

/// Visits what an index holds of the numbers and IDs in a text, each with its place: every run of at least
/// [`NUMBER_DIGITS_MIN`] digits, and the beginning of every longer run of hexadecimal digits in lower case.
#[inline]
pub fn tokens(text: &[u8], visit: &mut impl FnMut(Range<usize>, &[u8])) {
    let mut end = 0;
    while let Some(digit) = next_digit(text, end) {
        let start = digit - text[end..digit].iter().rev().take_while(|byte| byte.is_ascii_hexdigit()).count();
        end = digit + text[digit..].iter().take_while(|byte| byte.is_ascii_hexdigit()).count();
        if end - start < NUMBER_DIGITS_MIN {
            continue;
        }
        let mut at = start;
        for number in text[start..end].split(|byte| !byte.is_ascii_digit()) {
            if number.len() >= NUMBER_DIGITS_MIN {
                visit(at..at + number.len(), number);
            }
            at += number.len() + 1;
        }
        if let Some(prefix) = text[start..end].first_chunk::<ID_PREFIX_DIGITS>()
            && digit < start + ID_PREFIX_DIGITS
            && !prefix.iter().all(u8::is_ascii_digit)
        {
            visit(start..start + ID_PREFIX_DIGITS, &prefix.map(|byte| byte.to_ascii_lowercase()));
        }
    }
}

#[inline]
fn next_digit(text: &[u8], from: usize) -> Option<usize> {
    // The fold has no branches, so it tests all bytes of a chunk at once.
    let has_digit = |chunk: &&[u8; 16]| chunk.iter().fold(false, |any, byte| any | byte.is_ascii_digit());
    let skipped = 16 * text[from..].as_chunks().0.iter().take_while(|chunk| !has_digit(chunk)).count();
    text[from + skipped..].iter().position(u8::is_ascii_digit).map(|at| from + skipped + at)
}
