//! Shortens the names of functions and files for the table of `gateway profile`.
//!
//! The type arguments of Rust and C++ can have hundreds of characters, and the function's own name often follows them.
//! The web UI applies the same rules in `profiles/names.ts`.

use std::ops::Range;

/// Returns at most `max` characters. A longer name loses parts of its arguments, and then its middle.
pub(super) fn shortened(name: &str, max: usize) -> String {
    if name.chars().count() <= max {
        return name.to_owned();
    }
    let short: Vec<char> = with_short_arguments(name, max).chars().collect();
    if short.len() <= max {
        return short.into_iter().collect();
    }
    let head = max / 3;
    let tail = max.saturating_sub(head + 1);
    short[..head].iter().chain(&['…']).chain(&short[short.len() - tail..]).collect()
}

/// Divides the space that the rest of the name leaves equally among its lists of arguments.
fn with_short_arguments(name: &str, max: usize) -> String {
    let lists = argument_lists(name);
    let inside: usize = lists.iter().map(|list| name[list.clone()].chars().count()).sum();
    let share = max.saturating_sub(name.chars().count() - inside) / lists.len().max(1);

    let mut short = String::new();
    let mut copied = 0;
    for list in lists {
        short += &name[copied..list.start];
        copied = list.end;
        let arguments = without_modules(&name[list]);
        if arguments.chars().count() <= share {
            short += &arguments;
        } else {
            short.extend(arguments.chars().take(share.saturating_sub(1)));
            short.push('…');
        }
    }
    short + &name[copied..]
}

/// Returns the contents of the outermost `<>` and `()` that follow a name. Rust's `<Type as Trait>` follows none, and
/// the bracket of `operator<` is never closed.
fn argument_lists(name: &str) -> Vec<Range<usize>> {
    let mut lists = Vec::new();
    let mut start = 0;
    let mut depth = 0_usize;
    for (at, character) in name.char_indices() {
        let before = &name[..at];
        let opens = character == '<' || character == '(';
        let closes = character == ')' || character == '>' && !before.ends_with('-');
        let follows_name = before.ends_with(is_word) || before.ends_with(if character == '<' { "::" } else { ">" });
        if opens && (depth > 0 || follows_name) {
            if depth == 0 {
                start = at + 1;
            }
            depth += 1;
        } else if closes && depth > 0 {
            depth -= 1;
            // In .NET's `Cart::<Add>b__0`, the brackets are a part of the name.
            if depth == 0 && !name[at + 1..].starts_with(is_word) {
                lists.push(start..at);
            }
        }
    }
    lists
}

/// Turns `alloc::vec::Vec<shop::Item>` into `Vec<Item>`.
fn without_modules(arguments: &str) -> String {
    let mut parts = arguments.split("::");
    let mut short = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        if short.ends_with(is_word) && part.starts_with(is_word) {
            short.truncate(short.trim_end_matches(is_word).len());
        } else {
            short += "::";
        }
        short += part;
    }
    short
}

fn is_word(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_name_keeps_the_function_and_what_fits_of_its_arguments() {
        let table = [
            ("ptr::drop::<vec::Vec<shop::Größe>>", 34, "ptr::drop::<vec::Vec<shop::Größe>>"),
            ("ptr::drop::<vec::Vec<shop::Größe>>", 33, "ptr::drop::<Vec<Größe>>"),
            ("ptr::drop::<vec::Vec<shop::Größe>>", 20, "ptr::drop::<Vec<Gr…>"),
            ("ptr::drop::<http::serve::{closure#0}>", 36, "ptr::drop::<serve::{closure#0}>"),
            ("<Vec<fn() -> u8> as Checkout<Cash>>::total", 30, "<Vec<…> as Checkout<…>>::total"),
            ("Shop::order<Cash>(shop::Cart const&, int) const", 29, "Shop::order<Cash>(Car…) const"),
            ("std::ostream<char, traits>::operator<<", 27, "std::ostream<…>::operator<<"),
            ("Shop.Api.Cart::<Add>b__0", 21, "Shop.Ap…rt::<Add>b__0"),
            ("org.example.web.Handler.invoke", 21, "org.exa…andler.invoke"),
        ];
        for (name, max, expected) in table {
            assert_eq!(shortened(name, max), expected);
        }
    }
}
