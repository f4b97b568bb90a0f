//! Suggests a correction for a mistyped name.

/// Returns the known word that a mistyped one probably means.
pub(crate) fn nearest<'a>(wrong: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let wrong = format!("{wrong:.64}").to_ascii_lowercase();
    let distances = known.map(|word| (strsim::damerau_levenshtein(&wrong, &word.to_ascii_lowercase()), word));
    distances.min().filter(|(distance, _)| *distance <= wrong.len().div_ceil(4)).map(|(_, word)| word)
}
