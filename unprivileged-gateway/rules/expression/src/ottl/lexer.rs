//! Divides OTTL into tokens.
//!
//! Strings have the escapes of Go. In them `$$` is one `$`, as in the Collector's configuration file, so that a
//! statement can be pasted from there.

use super::Problem;

const TEXT_BYTES_MAX: usize = 64 << 10;
/// A symbol comes before those that it begins with.
const SYMBOLS: [&str; 21] =
    ["==", "!=", "<=", ">=", "=>", "<", ">", "=", "+", "-", "*", "/", "(", ")", "[", "]", "{", "}", ",", ":", "."];

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Token<'t> {
    Word(&'t str),
    Symbol(&'static str),
    /// The digits, whose sign is a token of its own.
    Int(&'t str),
    Double(f64),
    Text(Vec<u8>),
    Bytes(Vec<u8>),
    End,
}

/// Returns the tokens with their positions. The last one is [`Token::End`].
pub(super) fn tokens(text: &str) -> Result<Vec<(usize, Token<'_>)>, Problem> {
    if text.len() > TEXT_BYTES_MAX {
        return Err(Problem::new(0, "the text is longer than 64 KiB", "split it into several statements"));
    }
    let mut tokens = Vec::new();
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let at = text.len() - rest.len();
        let (token, len) = token(rest).map_err(|problem| Problem { at: at + problem.at, ..problem })?;
        tokens.push((at, token));
        rest = rest[len..].trim_start();
    }
    tokens.push((text.len(), Token::End));
    Ok(tokens)
}

fn len_while(text: &str, is_part: impl Fn(&u8) -> bool) -> usize {
    text.bytes().take_while(is_part).count()
}

/// Returns the first token and its length.
fn token(text: &str) -> Result<(Token<'_>, usize), Problem> {
    match text.as_bytes() {
        [b'"', ..] => string(text),
        [b'0', b'x', ..] => {
            let digits = &text.as_bytes()[2..2 + len_while(&text[2..], u8::is_ascii_hexdigit)];
            let bytes = model::hex::decode(digits).ok().filter(|bytes| !bytes.is_empty());
            let bytes = bytes.ok_or_else(|| {
                Problem::new(0, "the bytes are incomplete", "write two hexadecimal digits for each byte")
            })?;
            Ok((Token::Bytes(bytes), 2 + digits.len()))
        }
        [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => number(text),
        [first, ..] if first.is_ascii_alphabetic() || *first == b'_' => {
            let len = len_while(text, |byte| byte.is_ascii_alphanumeric() || *byte == b'_');
            Ok((Token::Word(&text[..len]), len))
        }
        _ => match SYMBOLS.into_iter().find(|symbol| text.starts_with(symbol)) {
            Some(symbol) => Ok((Token::Symbol(symbol), symbol.len())),
            None => {
                let help = match text.as_bytes()[0] {
                    b'\'' => "write strings in double quotes",
                    b'&' | b'|' | b'!' => "write `and`, `or` and `not`",
                    b'$' => "a variable is expanded only in a value without quotes",
                    _ => "remove it, or put it into a string",
                };
                Err(Problem::new(0, "this character has no meaning", help))
            }
        },
    }
}

fn number(text: &str) -> Result<(Token<'_>, usize), Problem> {
    let digits_from = |at: usize| at + len_while(&text[at..], u8::is_ascii_digit);
    let whole = digits_from(0);
    if !text[whole..].starts_with('.') {
        return Ok((Token::Int(&text[..whole]), whole));
    }
    let mut len = digits_from(whole + 1);
    if text[len..].starts_with(['e', 'E']) {
        len = digits_from(len + 1 + usize::from(text[len + 1..].starts_with(['+', '-'])));
    }
    let number = text[..len].parse().ok().filter(|number: &f64| number.is_finite());
    let number =
        number.ok_or_else(|| Problem::new(0, "the number is invalid", "write a number such as 1.5 or 2.0e3"))?;
    Ok((Token::Double(number), len))
}

fn string(text: &str) -> Result<(Token<'_>, usize), Problem> {
    let mut content = Vec::new();
    let mut at = 1;
    loop {
        at += match &text.as_bytes()[at..] {
            [] => return Err(Problem::new(0, "the string does not end", "add the closing `\"`")),
            [b'"', ..] => return Ok((Token::Text(content), at + 1)),
            [b'$', b'$', ..] => {
                content.push(b'$');
                2
            }
            [b'\\', rest @ ..] => {
                let help = "write two backslashes for one in a regular expression, as in \"\\\\d+\"";
                1 + escape(rest, &mut content).ok_or_else(|| Problem::new(at, "the escape is invalid", help))?
            }
            [byte, ..] => {
                content.push(*byte);
                1
            }
        };
    }
}

/// Appends what the escape after a backslash stands for, and returns its length.
fn escape(text: &[u8], content: &mut Vec<u8>) -> Option<usize> {
    let number = |digits: &[u8], radix| {
        digits.iter().try_fold(0, |number: u32, digit| Some(number * radix + char::from(*digit).to_digit(radix)?))
    };
    let first = *text.first()?;
    let len = match first {
        b'x' | b'0'..=b'3' => 3,
        b'u' => 5,
        b'U' => 9,
        _ => 1,
    };
    let whole = text.get(..len)?;
    match first {
        b'x' => content.push(number(&whole[1..], 16)? as u8),
        b'0'..=b'3' => content.push(number(whole, 8)? as u8),
        b'u' | b'U' => content.extend(char::from_u32(number(&whole[1..], 16)?)?.encode_utf8(&mut [0; 4]).bytes()),
        _ => content.push(b"\x07\x08\x0c\n\r\t\x0b\\\""[b"abfnrtv\\\"".iter().position(|letter| *letter == first)?]),
    }
    Some(len)
}
