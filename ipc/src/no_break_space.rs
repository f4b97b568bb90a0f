//! Finds no-break spaces in YAML, which the parser would report as a confusing syntax error, or not at all.
//!
//! This is not part of the protocol. It is here because the probe and the gateway share no other crate.

pub const MESSAGE: &str = "found a no-break space (U+00A0), which often comes from text copied from a web page";
pub const HELP: &str = "replace it with a normal space";

/// Finds the first no-break space where YAML needs a normal space: in an indentation, or after a key's colon.
pub fn find(text: &str) -> Option<usize> {
    let mut end = 0;
    text.split_inclusive('\n').find_map(|line| {
        end += line.len();
        let content = line.trim_start_matches([' ', '-']);
        let value = content.trim_start_matches(|c: char| c.is_alphanumeric() || "_-.".contains(c)).strip_prefix(':');
        [content].into_iter().chain(value).find(|rest| rest.starts_with('\u{a0}')).map(|rest| end - rest.len())
    })
}
