//! Reads the files that users write by hand, as their editors save them: UTF-8, or UTF-16 with a byte order mark.

use encoding_rs::{Encoding, UTF_8};
use model::quantity::print_size;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

/// Returns the text of a file without its byte order mark. Fails with `FileTooLarge` above `max` bytes, and with
/// `InvalidData` if the file is not text.
pub fn read(path: &Path, max: u64) -> io::Result<String> {
    decode(&read_bytes(path, max)?)
}

/// Like [`read`], but waits as long as it takes, because the file may be a pipe from a program that decrypts it.
pub(crate) fn read_without_deadline(path: &Path, max: u64) -> io::Result<String> {
    decode(&read_up_to(path, max)?)
}

pub fn decode(bytes: &[u8]) -> io::Result<String> {
    let (encoding, mark) = Encoding::for_bom(bytes).unwrap_or((UTF_8, 0));
    let (text, has_errors) = encoding.decode_without_bom_handling(&bytes[mark..]);
    let Some(at) = text.find(|c| c == '\0' || has_errors && c == '\u{fffd}') else { return Ok(text.into_owned()) };
    let line = text[..at].matches('\n').count() + 1;
    Err(io::Error::new(
        ErrorKind::InvalidData,
        format!("line {line} is not {} text; save the file as UTF-8", encoding.name()),
    ))
}

/// Reads a PEM file, whose comments may be in any encoding.
pub fn read_pem(path: &Path, max: u64) -> io::Result<Vec<u8>> {
    Ok(UTF_8.decode(&read_bytes(path, max)?).0.into_owned().into_bytes())
}

/// Reads a file of at most `max` bytes. Fails with `TimedOut` if it does not respond.
pub fn read_bytes(path: &Path, max: u64) -> io::Result<Vec<u8>> {
    crate::slow_file::access(path, move |path| read_up_to(path, max))
}

/// Limits the number of bytes that are read, because a pipe or a device has no length.
fn read_up_to(path: &Path, max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if std::fs::File::open(path)?.take(max + 1).read_to_end(&mut bytes)? as u64 > max {
        Err(io::Error::new(ErrorKind::FileTooLarge, format!("it is larger than {}; check the path", print_size(max))))
    } else {
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn bom_selects_the_encoding_and_invalid_bytes_are_refused_with_their_line() {
        let file = tempfile::NamedTempFile::new().expect("failed to create a temporary file");
        let read = |bytes: &[u8]| {
            std::fs::write(&file, bytes).and_then(|()| super::read(file.path(), 8)).map_err(|e| e.to_string())
        };
        for bytes in [&b"\xc3\xa4"[..], b"\xef\xbb\xbf\xc3\xa4", b"\xff\xfe\xe4\0", b"\xfe\xff\0\xe4"] {
            assert_eq!(read(bytes).as_deref(), Ok("ä"));
        }
        for (bytes, cause) in [
            (&b"a\n\xe4"[..], "line 2 is not UTF-8"),
            (b"a\0", "line 1 is not UTF-8"),
            (b"123456789", "larger than 8B"),
        ] {
            assert!(read(bytes).is_err_and(|error| error.contains(cause)), "{cause}");
        }
    }
}
