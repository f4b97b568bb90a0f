//! Tells e-mail addresses from the other texts that have an `@`, such as units of systemd, images and versions.

use std::ops::Range;

const PART_BYTES_MAX: usize = 255;
/// These end the names of units and files. The few that are also top-level domains have no public addresses.
const SUFFIXES: &str = "automount device mount path scope service slice socket swap target timer \
    avif bmp gif ico jpeg jpg png svg webp \
    conf css gz html jar js journal json log map mjs rc tgz ts txt wasm xml yaml";
/// Before such a suffix, only one of these or a country's code makes the text an address.
const COMMON_DOMAINS: [&str; 5] = ["com", "org", "net", "edu", "gov"];
/// SSH names its algorithms and extensions like addresses of these domains.
const SSH_DOMAINS: [&str; 3] = ["openssh.com", "libssh.org", "lysator.liu.se"];
/// The identifiers of mails and of GNOME's extensions are written like addresses, after these texts.
const BEFORE_IDENTIFIERS: [&str; 5] = ["message-id", "msgid", "in-reply-to", "references", "gnome-shell/extensions/"];

/// Returns the address around the `@` at the start of a match.
pub(super) fn email(text: &[u8], found: Range<usize>) -> Option<Range<usize>> {
    let sign = found.start;
    // Only the valid UTF-8 that touches the sign can belong to the address.
    let before =
        text[sign.saturating_sub(PART_BYTES_MAX)..sign].utf8_chunks().last().filter(|it| it.invalid().is_empty())?;
    let after = text[sign + 1..text.len().min(sign + PART_BYTES_MAX)].utf8_chunks().next()?;

    let local = local_part(before.valid());
    let domain = domain(after.valid())?;

    let is_of_ssh = SSH_DOMAINS.contains(&domain) && (local.contains('-') || ["zlib", "keepalive"].contains(&local));
    let rest = &after.valid()[domain.len()..];
    // These are remote paths, such as `git@github.com:org/repo` and `root@example.com:/tmp`.
    let is_login = local == "git" && rest.starts_with([':', '/']) || rest.starts_with(":/") || rest.starts_with(":~");
    // In a URL, an encoded `=` or `?` before the sign leaves nothing for a name.
    let has_name = !local.is_empty() && !["%3d", "%3f"].iter().any(|end| ends_with(local, end));
    let lead = before.valid()[..before.valid().len() - local.len()].trim_end_matches(['<', '=', ':', ' ', '"']);
    let is_identifier = BEFORE_IDENTIFIERS.iter().any(|end| ends_with(lead, end));

    if !has_name || is_of_ssh || is_login || is_identifier {
        return None;
    }
    Some(sign - local.len()..sign + 1 + domain.len())
}

/// Whether a text ends with `end`, ignoring case.
fn ends_with(text: &str, end: &str) -> bool {
    text.as_bytes()[text.len().saturating_sub(end.len())..].eq_ignore_ascii_case(end.as_bytes())
}

/// Whether a character is of a script that is written without spaces, such as Thai, Chinese or Japanese.
fn is_unspaced(c: char) -> bool {
    matches!(c, '\u{e00}'..='\u{eff}' | '\u{2e80}'..='\u{9fff}' | '\u{f900}'..='\u{faff}' | '\u{20000}'..)
}

/// Returns the end of a text that can be the part of an address before its `@`.
fn local_part(before: &str) -> &str {
    // In such a script only the change of the script separates an address from the sentence.
    let is_of_other_script = before.ends_with(is_unspaced);
    let is_allowed = |c: char| {
        let is_accent = matches!(c, '\u{300}'..='\u{36f}');
        (c.is_alphanumeric() || "_.%+-".contains(c) || is_accent) && (is_of_other_script || !is_unspaced(c))
    };
    before[before.trim_end_matches(is_allowed).len()..].trim_start_matches('.')
}

/// Returns the domain with which a text begins.
fn domain(after: &str) -> Option<&str> {
    let name =
        &after[..after.len() - after.trim_start_matches(|c: char| c.is_alphanumeric() || "-.".contains(c)).len()];
    let name = name.split("..").next()?;
    if name.starts_with('.') || is_version_or_scale(name) {
        return None;
    }

    // Search from the right for the top-level domain, skipping suffixes as in `example.com.json`.
    let mut has_suffix = false;
    for (dot, _) in name.rmatch_indices('.') {
        let letters = name[dot + 1..].bytes().take_while(u8::is_ascii_alphabetic).count();
        let top = name[dot + 1..][..letters].to_ascii_lowercase();

        if SUFFIXES.split(' ').any(|suffix| suffix == top) {
            has_suffix = true;
        } else if letters == 2 || letters > 2 && (!has_suffix || COMMON_DOMAINS.contains(&&*top)) {
            return Some(&name[..dot + 1 + letters]);
        }
    }
    None
}

/// Whether a text begins as `1.2`, `v1.2` or `2x.` does.
fn is_version_or_scale(name: &str) -> bool {
    let number = name.strip_prefix('v').unwrap_or(name);
    let rest = number.trim_start_matches(|c: char| c.is_ascii_digit());

    rest.len() < number.len() && matches!(rest.as_bytes(), [b'.', b'0'..=b'9', ..] | [b'x', b'.', ..])
}
