//! Upper and lower case of single characters, one for one.
//!
//! Go maps each character to one other, where there is one; Rust follows the full mappings of Unicode, in which `ß` becomes `SS`. So where
//! Rust returns several, the simple mapping is used: a few Greek letters have one, the others stay as they are.

pub(super) fn lower(c: char) -> char {
    let mut mapped = c.to_lowercase();
    match (mapped.next(), mapped.next()) {
        (Some(one), None) => one,
        // The one letter whose full mapping is longer: a dotted capital I.
        _ => 'i',
    }
}

pub(super) fn upper(c: char) -> char {
    let mut mapped = c.to_uppercase();
    match (mapped.next(), mapped.next()) {
        (Some(one), None) => one,
        _ => match c {
            '\u{1f80}'..='\u{1f87}' | '\u{1f90}'..='\u{1f97}' | '\u{1fa0}'..='\u{1fa7}' => shifted(c, 8),
            '\u{1fb3}' | '\u{1fc3}' | '\u{1ff3}' => shifted(c, 9),
            _ => c,
        },
    }
}

fn shifted(c: char, by: u32) -> char {
    char::from_u32(u32::from(c) + by).unwrap_or(c)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_character_becomes_one_character() {
        let lowered: String = "ÄİΣẞǅ1".chars().map(lower).collect();
        assert_eq!(lowered, "äiσßǆ1");
        let raised: String = "äßﬁŉᾳᾀǅſ".chars().map(upper).collect();
        assert_eq!(raised, "ÄßﬁŉᾼᾈǄS");
    }
}
