//! The lexer of Alloy's syntax. Line ends are tokens, because they end an attribute.

use crate::source::{Position, SyntaxError};

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Token {
    Name(String),
    Text(String),
    Number(f64),
    /// One of [`SIGNS`], which lists longer signs before their prefixes.
    Sign(&'static str),
    LineEnd,
    End,
}

const SIGNS: [&str; 26] = [
    "||", "&&", "==", "!=", "<=", ">=", "=", "<", ">", "+", "-", "*", "/", "%", "^", "!", "(", ")", "[", "]", "{", "}",
    ",", ".", ";", ":",
];

pub(super) struct Lexer<'a> {
    text: &'a str,
    file: usize,
    byte: usize,
}

impl<'a> Lexer<'a> {
    pub(super) fn new(text: &'a str, file: usize) -> Lexer<'a> {
        Lexer { text, file, byte: if text.starts_with('\u{feff}') { 3 } else { 0 } }
    }

    fn rest(&self) -> &'a str {
        &self.text[self.byte..]
    }

    fn here(&self) -> Position {
        Position { file: self.file, byte: self.byte }
    }

    pub(super) fn next(&mut self) -> Result<(Position, Token), SyntaxError> {
        self.skip()?;
        let at = self.here();
        let rest = self.rest();
        let Some(first) = rest.chars().next() else { return Ok((at, Token::End)) };
        let word = match first {
            '\n' => {
                self.byte += 1;
                Token::LineEnd
            }
            '"' => self.quoted(at)?,
            '`' => self.raw(at)?,
            '0'..='9' => self.number(at)?,
            '.' if rest[1..].starts_with(|c: char| c.is_ascii_digit()) => self.number(at)?,
            c if c.is_alphabetic() || c == '_' => {
                let end = rest.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(rest.len());
                self.byte += end;
                Token::Name(rest[..end].to_owned())
            }
            c => match SIGNS.iter().find(|sign| rest.starts_with(**sign)) {
                Some(sign) => {
                    self.byte += sign.len();
                    Token::Sign(sign)
                }
                None => {
                    let help = "outside of strings, only letters, digits and operators are allowed";
                    return Err(SyntaxError::new(at, format!("unexpected character {c:?}"), help));
                }
            },
        };
        Ok((at, word))
    }

    /// Skips white space and comments. As in Alloy, a multi-line comment does not count as a line end.
    fn skip(&mut self) -> Result<(), SyntaxError> {
        loop {
            let rest = self.rest();
            let blank = rest.len() - rest.trim_start_matches([' ', '\t', '\r']).len();
            self.byte += blank;
            let rest = &rest[blank..];
            if rest.starts_with("//") {
                self.byte += rest.find('\n').unwrap_or(rest.len());
            } else if let Some(inner) = rest.strip_prefix("/*") {
                let Some(end) = inner.find("*/") else {
                    return Err(SyntaxError::new(self.here(), "unterminated comment", "close it with */"));
                };
                self.byte += end + 4;
            } else {
                return Ok(());
            }
        }
    }

    fn number(&mut self, at: Position) -> Result<Token, SyntaxError> {
        let rest = self.rest();
        let mut end = 0;
        for (index, c) in rest.char_indices() {
            let signed = matches!(c, '+' | '-') && rest[..index].ends_with(['e', 'E']);
            if !(c.is_ascii_alphanumeric() || c == '.' || c == '_' || signed) {
                break;
            }
            end = index + c.len_utf8();
        }
        self.byte += end;
        let digits = rest[..end].replace('_', "");
        let parsed = match digits.get(..2) {
            Some("0x" | "0X") => u64::from_str_radix(&digits[2..], 16).ok().map(|n| n as f64),
            _ => digits.parse().ok().filter(|n: &f64| n.is_finite()),
        };
        parsed
            .map(Token::Number)
            .ok_or_else(|| SyntaxError::new(at, "invalid number", "put durations and sizes in quotes, such as \"30s\""))
    }

    fn raw(&mut self, at: Position) -> Result<Token, SyntaxError> {
        let inner = &self.rest()[1..];
        let Some(end) = inner.find('`') else {
            return Err(SyntaxError::new(at, "unterminated raw string", "close it with a backtick"));
        };
        self.byte += end + 2;
        Ok(Token::Text(inner[..end].replace('\r', "")))
    }

    fn quoted(&mut self, at: Position) -> Result<Token, SyntaxError> {
        let open =
            || SyntaxError::new(at, "unterminated string", "close it with a quote on the same line, or use backticks");
        let rest = self.rest();
        let mut text = String::new();
        let mut chars = rest.char_indices().skip(1);
        loop {
            let (index, c) = chars.next().ok_or_else(open)?;
            match c {
                '"' => {
                    self.byte += index + 1;
                    return Ok(Token::Text(text));
                }
                '\n' => return Err(open()),
                '\\' => {
                    let (_, kind) = chars.next().ok_or_else(open)?;
                    let place = Position { byte: at.byte + index, ..at };
                    let invalid_escape =
                        || SyntaxError::new(place, "unknown escape sequence", "write \\\\ for a backslash");
                    let digits = match kind {
                        'x' => 2,
                        'u' => 4,
                        'U' => 8,
                        '0'..='7' => 3,
                        _ => 0,
                    };
                    if digits == 0 {
                        text.push(simple_escape(kind).ok_or_else(invalid_escape)?);
                        continue;
                    }
                    let from = if digits == 3 { index + 1 } else { index + 2 };
                    let code = rest.get(from..from + digits).ok_or_else(invalid_escape)?;
                    let radix = if digits == 3 { 8 } else { 16 };
                    let code =
                        u32::from_str_radix(code, radix).ok().and_then(char::from_u32).ok_or_else(invalid_escape)?;
                    text.push(code);
                    // The digits are ASCII: `rest.get` returned them whole, and they parsed.
                    let more = if digits == 3 { 2 } else { digits };
                    for _ in chars.by_ref().take(more) {}
                }
                c => text.push(c),
            }
        }
    }
}

fn simple_escape(kind: char) -> Option<char> {
    Some(match kind {
        'a' => '\x07',
        'b' => '\x08',
        'f' => '\x0c',
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        'v' => '\x0b',
        '\\' | '"' | '\'' => kind,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(text: &str) -> Result<Vec<Token>, SyntaxError> {
        let mut lexer = Lexer::new(text, 0);
        let mut words = Vec::new();
        loop {
            match lexer.next()?.1 {
                Token::End => return Ok(words),
                word => words.push(word),
            }
        }
    }

    #[test]
    fn strings_numbers_signs_and_comments_are_distinguished() {
        let text = "a.b = \"x\\t\\u00e9\\x41\\101\\\"\" // c\n/* d\n */ `r\"\n\\` 1.5e3 0x10 <= !";
        let name = |name: &str| Token::Name(name.to_owned());
        let text_word = |text: &str| Token::Text(text.to_owned());
        let wanted = [
            name("a"),
            Token::Sign("."),
            name("b"),
            Token::Sign("="),
            text_word("x\t\u{e9}AA\""),
            Token::LineEnd,
            text_word("r\"\n\\"),
            Token::Number(1500.0),
            Token::Number(16.0),
            Token::Sign("<="),
            Token::Sign("!"),
        ];
        assert_eq!(words(text).as_deref(), Ok(&wanted[..]));
    }

    #[test]
    fn unterminated_token_is_reported_at_its_start() {
        for (text, byte) in
            [("a \"b\n\"", 2), ("a `b", 2), ("/* a", 0), ("\"\\q\"", 1), ("3h", 0), ("a \u{20ac}", 2), ("\"\\u00", 1)]
        {
            assert_eq!(words(text).map_err(|error| error.at.byte), Err(byte), "{text}");
        }
    }
}
