//! Case-insensitive search. ASCII needs no copy; other patterns lowercase each line, which is about five times slower.

pub(super) struct Needle {
    lower: String,
}

impl Needle {
    pub(super) fn new(text: &str) -> Needle {
        Needle { lower: text.to_lowercase() }
    }

    /// An empty needle matches everything.
    pub(super) fn is_in(&self, text: &str) -> bool {
        if !self.lower.is_ascii() {
            return text.to_lowercase().contains(&self.lower);
        }
        let needle = self.lower.as_bytes();
        let Some(first) = needle.first() else { return true };
        text.as_bytes()
            .windows(needle.len())
            .any(|window| window[0].to_ascii_lowercase() == *first && window.eq_ignore_ascii_case(needle))
    }
}

/// Parses a trace id of 32 hex digits in either case.
pub(super) fn trace_id(text: &str) -> Option<[u8; 16]> {
    model::hex::decode_to_array(text).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn case_does_not_matter_and_the_whole_text_counts() {
        let found = |needle, text| Needle::new(needle).is_in(text);
        assert!(found("TIMEOUT", "request timeout") && found("timeout", "TimeOut") && found("", ""));
        assert!(found("größe", "GRÖSSE GRÖßE") && found("a", "bA"));
        assert!(!found("timeouts", "timeout") && !found("x", ""));
    }

    #[test]
    fn only_32_hex_digits_are_a_trace_id() {
        assert_eq!(trace_id("0000000000000000000000000000ABcd").map(|id| id[15]), Some(0xcd));
        for text in ["", "zz", "+000000000000000000000000000abcd", "00000000000000000000000000000000ff"] {
            assert_eq!(trace_id(text), None, "{text}");
        }
    }
}
