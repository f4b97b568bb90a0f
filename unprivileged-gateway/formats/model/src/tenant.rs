//! The names of tenants, as Loki, Mimir, Tempo and Pyroscope accept them.
//!
//! A valid name is safe as the value of a header and as the name of a file.

/// The header that names the tenant of a request.
pub const HEADER: &str = "X-Scope-OrgID";
/// Describes the valid names in messages.
pub const SYNTAX: &str = "1 to 150 letters, digits and !-_.*'()";
const NAME_BYTES_MAX: usize = 150;

pub fn is_valid(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"!-_.*'()".contains(&byte);
    (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed) && name != "." && name != ".."
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_leave_its_header_or_directory_or_name_two_tenants() {
        assert!(["a", "team-a.prod_1", "(x)*'!", &"x".repeat(150)].into_iter().all(is_valid));
        for name in ["", ".", "..", "a/b", "a|b", "a b", "a\r\nHost: x", "ä", &"x".repeat(151)] {
            assert!(!is_valid(name), "{name:?}");
        }
    }
}
