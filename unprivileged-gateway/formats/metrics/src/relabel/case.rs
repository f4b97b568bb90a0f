//! Converts single characters to upper or lower case, as Go does.
//!
//! Go uses Unicode's simple one-to-one mappings. Rust uses the full mappings, in which `ß` becomes `SS`. Where Rust
//! returns several characters, the simple mapping is used instead. Only a few Greek letters have one.

pub(super) fn lower(c: char) -> char {
    let mut mapped = c.to_lowercase();
    match (mapped.next(), mapped.next()) {
        (Some(one), None) => one,
        // Only the dotted capital I has a longer full mapping.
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
