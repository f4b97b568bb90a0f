//! Lets a listing contain any name. `object_store` would fail all of it for one with `//`, `..` or a control character.

use super::{LISTED_MAX, Listed};
use object_store::path::{Path, PathPart};
use quick_xml::escape::{escape, unescape};
use std::{fs, io};

/// The elements that hold names in the listings of S3 and Azure.
const NAME_ELEMENTS: [&str; 3] = ["Key", "Name", "Prefix"];

/// Returns the XML of a listing in which the invalid parts of names are percent-encoded.
pub(super) fn with_valid_names(xml: &str) -> String {
    let mut out = String::with_capacity(xml.len());
    // No text of XML has a `<`, so each piece is a tag and the text after it.
    for piece in xml.split_inclusive('<') {
        let element = piece.strip_suffix('<').and_then(|piece| piece.split_once('>'));
        let named = element.filter(|(tag, _)| NAME_ELEMENTS.contains(tag));
        match named.and_then(|(tag, text)| Some((tag, unescape(text).ok()?))) {
            Some((tag, name)) if Path::parse(&name).is_err() => out.extend([tag, ">", &escape(encoded(&name)), "<"]),
            _ => out.push_str(piece),
        }
    }
    out
}

fn encoded(name: &str) -> String {
    let encode = |part: &str| match PathPart::parse(part) {
        _ if part.is_empty() => "%2F".to_owned(),
        Ok(_) => part.to_owned(),
        Err(_) => PathPart::from(part).as_ref().to_owned(),
    };
    Vec::from_iter(name.split_terminator('/').map(encode)).join("/")
}

/// Returns the directories in a directory below `root`, and its other entries. One that is missing has none.
pub(super) fn children(root: &std::path::Path, directory: &str) -> io::Result<(Vec<String>, Vec<Listed>)> {
    let (mut directories, mut objects) = (Vec::new(), Vec::new());
    for entry in wal::if_present(fs::read_dir(root.join(directory)))?.into_iter().flatten().take(LISTED_MAX + 1) {
        let entry = entry?;
        let name = format!("{directory}/{}", entry.file_name().display());
        // A link that leads nowhere is listed as an empty file, so that it is named.
        match fs::metadata(entry.path()).ok() {
            Some(found) if found.is_dir() => directories.push(name),
            found => objects.push(Listed { name, bytes: found.map_or(0, |found| found.len()) }),
        }
    }
    Ok((directories, objects))
}

/// Returns the entries of a directory, with each directory in it replaced by its own entries.
pub(super) fn two_levels(root: &std::path::Path, directory: &str) -> io::Result<Vec<Listed>> {
    let (directories, mut all) = children(root, directory)?;
    for directory in directories {
        if all.len() > LISTED_MAX {
            break;
        }
        let (deeper, objects) = children(root, &directory)?;
        all.extend(objects.into_iter().chain(deeper.into_iter().map(|name| Listed { name, bytes: 0 })));
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_invalid_names_are_changed() {
        let listing = |names: [&str; 3]| {
            format!(
                "<R><Key>{}</Key><Name>{}</Name><Prefix>{}</Prefix><Key>a&amp;b</Key></R>",
                names[0], names[1], names[2]
            )
        };
        let found = with_valid_names(&listing(["hour=01//a", "../b&#27;&amp;", "day=02//"]));
        assert_eq!(found, listing(["hour=01/%2F/a", "%2E%2E/b%1B&amp;", "day=02/%2F"]));
    }
}
