//! Shortens the names of functions and files for the table of `gateway profile`.
//!
//! Functions often differ only at the end of their names, and the type arguments of Rust and C++ can have hundreds of
//! characters. The web UI follows the same rules in `profiles/names.ts`.

/// Returns at most `max` characters. A longer name loses its type arguments, and then its middle.
pub(super) fn shortened(name: &str, max: usize) -> String {
    if name.chars().count() <= max {
        return name.to_owned();
    }
    let plain: Vec<char> = without_type_arguments(name).chars().collect();
    if plain.len() <= max {
        return plain.into_iter().collect();
    }
    let head = max / 3;
    let tail = max.saturating_sub(head + 1);
    plain[..head].iter().chain(&['…']).chain(&plain[plain.len() - tail..]).collect()
}

/// Turns `<a::B<C> as D>::e::<F>` into `<a::B<…> as D>::e<…>`. A list that is never closed stays, as in `operator<`.
fn without_type_arguments(name: &str) -> String {
    let mut plain = String::new();
    let mut copied = 0;
    let mut depth = 0_usize;
    for (at, character) in name.char_indices() {
        let before = &name[..at];
        if character == '<' && depth > 0 {
            depth += 1;
        } else if character == '<' && before.ends_with(|last: char| last.is_alphanumeric() || "_:".contains(last)) {
            plain += &name[copied..at];
            copied = at;
            depth = 1;
        } else if character == '>' && depth > 0 && !before.ends_with('-') {
            depth -= 1;
            if depth == 0 {
                plain.truncate(plain.strip_suffix("::").unwrap_or(&plain).len());
                plain += "<…>";
                copied = at + 1;
            }
        }
    }
    plain + &name[copied..]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_type_arguments_are_omitted() {
        let table = [
            ("<h1::Conn<Io<Tcp>, Bytes> as Future>::poll", "<h1::Conn<…> as Future>::poll"),
            ("http::serve::<<a::B>::c::{closure#0}, ()>::{closure#1}", "http::serve<…>::{closure#1}"),
            ("<Vec<fn() -> Größe> as shop::Checkout<u8>>::total", "<Vec<…> as shop::Checkout<…>>::total"),
            ("std::vector<int, std::allocator<int> >::push_back", "std::vector<…>::push_back"),
            ("std::ostream<char>::operator<<", "std::ostream<…>::operator<<"),
            ("std::unique_ptr<Cart>::operator->", "std::unique_ptr<…>::operator->"),
            ("outer.<locals>.inner", "outer.<locals>.inner"),
            ("truncated::<Vec<u8", "truncated::<Vec<u8"),
        ];
        for (name, expected) in table {
            assert_eq!(without_type_arguments(name), expected);
        }
    }

    #[test]
    fn a_long_name_keeps_its_end() {
        assert_eq!(shortened("Vec<Größe>::push", 16), "Vec<Größe>::push");
        assert_eq!(shortened("Vec<Größe>::push", 15), "Vec<…>::push");
        assert_eq!(shortened("org.example.web.Handler.invoke", 21), "org.exa…andler.invoke");
    }
}
