//! Turns attribute names into names of Loki's structured metadata, by rules that label names of series share.

/// Sanitises a structured metadata name in place. Returns `false` if the name has non-ASCII characters or no
/// alphanumeric one; it then needs [`metadata_name`].
///
/// Every byte outside `[A-Za-z0-9_]` becomes `_`. The loop is branch-free, so that the compiler vectorises it.
#[inline]
pub fn clean(name: &mut [u8]) -> bool {
    let mut all = 0;
    let mut has_alphanumeric = false;
    for b in name {
        all |= *b;
        let keep = b.is_ascii_alphanumeric();
        has_alphanumeric |= keep;
        *b = if keep { *b } else { b'_' };
    }
    all < 0x80 && has_alphanumeric
}

/// Sanitises any name for structured metadata. Each invalid character becomes one `_`, regardless of its length.
///
/// If a name consists only of underscores, Loki responds with 500 and stores nothing of the push. A name without any
/// valid character is therefore written as code points (`日本` as `key_65e5_672c`), which also keeps such names distinct.
#[cold]
pub fn metadata_name(name: &[u8]) -> Vec<u8> {
    let mut clean: Vec<u8> = name.iter().copied().filter(|b| b & 0xc0 != 0x80).collect();
    self::clean(&mut clean);
    if clean.iter().any(u8::is_ascii_alphanumeric) {
        return clean;
    }
    let wide = String::from_utf8_lossy(name);
    let codes: Vec<String> = wide.chars().filter(|c| !c.is_ascii()).map(|c| format!("{:x}", u32::from(c))).collect();
    format!("key_{}", codes.join("_")).into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_names_keep_letters_digits_and_underscores() {
        for (name, expected) in [("k8s.pod.uid", "k8s_pod_uid"), ("A_z9", "A_z9"), ("http/x y", "http_x_y")] {
            let mut b = name.as_bytes().to_vec();
            assert!(clean(&mut b));
            assert_eq!(b, expected.as_bytes());
        }
        assert!(!clean(&mut "größe".as_bytes().to_vec()));
        assert_eq!(metadata_name("größe.日".as_bytes()), b"gr__e__");
    }

    #[test]
    fn a_name_that_would_be_underscores_alone_gets_letters() {
        for (name, expected) in [
            ("é", "key_e9"),
            ("日本", "key_65e5_672c"),
            ("ключ", "key_43a_43b_44e_447"),
            ("_", "key_"),
            ("-", "key_"),
            ("", "key_"),
        ] {
            assert!(!clean(&mut name.as_bytes().to_vec()), "{name:?}");
            assert_eq!(metadata_name(name.as_bytes()), expected.as_bytes(), "{name:?}");
        }
    }
}
