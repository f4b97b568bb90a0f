//! Reads trace and span IDs from fields, and finds them in text.

/// The number of bytes before an ID in which its name is searched.
const NAME_WITHIN_BYTES: usize = 16;

/// Reads an ID in hexadecimal digits. A 64-bit trace ID is padded with zeros, and an ID of zeros means that there is
/// none.
#[inline]
pub fn id<const N: usize>(text: &[u8]) -> Option<[u8; N]> {
    let mut id = [0; N];
    let mut is_hex = text.len() == 2 * N || text.len() == 16;
    for (byte, pair) in id.iter_mut().rev().zip(text.as_chunks::<2>().0.iter().rev()) {
        // The low four bits of a letter are its value less 9.
        let [high, low] = pair.map(|digit| (digit & 15) + 9 * (digit >> 6));
        is_hex &= pair[0].is_ascii_hexdigit() & pair[1].is_ascii_hexdigit();
        *byte = high << 4 | low;
    }
    (is_hex && id != [0; N]).then_some(id)
}

/// Finds the IDs in a line: after their names (`trace_id=`, `spanId: `), as Spring writes them in brackets, or as a
/// `traceparent`. Other runs of 32 digits are hashes or the IDs of requests.
pub(super) fn in_text(line: &[u8]) -> Option<([u8; 16], Option<[u8; 8]>)> {
    hex_runs(line, 32).find_map(|start| {
        let before = &line[..start];
        let after = &line[start + 32..];
        let next = hex_runs(&after[..after.len().min(18)], 16).next().filter(|_| b"-,/ ".contains(&after[0]));
        let is_paired = next.is_some() && (before.ends_with(b"00-") || matches!(before, [.., b'[' | b',']));
        if !is_paired && !is_named(before, b"trace") {
            return None;
        }
        let named = || hex_runs(line, 16).find(|start| is_named(&line[..*start], b"span"));
        let span = next.map(|next| start + 32 + next).or_else(named);
        Some((id(&line[start..start + 32])?, span.and_then(|start| id(&line[start..start + 16]))))
    })
}

fn is_named(before: &[u8], name: &[u8]) -> bool {
    let near = &before[before.len().saturating_sub(NAME_WITHIN_BYTES)..];
    near.windows(name.len()).any(|found| found.eq_ignore_ascii_case(name))
}

/// Returns the start of each word of exactly `len` hexadecimal digits. Only every `len`th byte is examined at first.
fn hex_runs(text: &[u8], len: usize) -> impl Iterator<Item = usize> {
    (len - 1..text.len()).step_by(len).filter_map(move |probe| {
        let after = text[probe..].iter().take(len + 1).take_while(|byte| byte.is_ascii_hexdigit()).count();
        let before = text[..probe].iter().rev().take(len).take_while(|byte| after > 0 && byte.is_ascii_hexdigit());
        let before = before.count();
        (before + after == len).then_some(probe - before)
    })
}
