//! Puts the words of a user stack into the order of the calls.
//!
//! Python's and PHP's frames arrive behind the native ones, in runs that each belong to one native frame of the interpreter's loop. A run takes the
//! place of that frame. No interpreted frame is lost or reordered, whatever the marks are.

use ebpf_abi::{Language, UserFrame};
use ipc::stacks::UnwindEnd;

/// Leaf first. The address of a native caller is that of its call, which is before the return address.
pub(super) fn user_frames(words: &[u64], end: UnwindEnd) -> Vec<UserFrame> {
    let frame = |(at, word): (usize, &u64)| {
        // The kernel's own walk returns whatever is on the stack.
        let frame = if end == UnwindEnd::NoTable {
            UserFrame { language: None, value: *word, is_boundary: false }
        } else {
            (*word).into()
        };
        UserFrame { value: frame.value.wrapping_sub((at > 0 && frame.language.is_none()).into()), ..frame }
    };
    let (interpreted, native): (Vec<_>, Vec<_>) = words
        .iter()
        .enumerate()
        .map(frame)
        .partition(|frame| matches!(frame.language, Some(Language::Python | Language::Php)));
    let mut runs = interpreted.split_inclusive(|frame| frame.is_boundary);
    let (run_count, loops) = (runs.clone().count(), native.iter().filter(|frame| frame.is_boundary).count());
    // A whole stack is matched from the root, since the leaf may be entering or leaving the loop. A truncated one has only its leaf.
    let (mut idle_loops, mut extra_runs) = if end == UnwindEnd::Complete {
        (loops.saturating_sub(run_count), run_count.saturating_sub(loops))
    } else {
        (0, 0)
    };
    let mut frames = Vec::with_capacity(words.len());
    for frame in native {
        let before = frames.len();
        if frame.is_boundary && idle_loops > 0 {
            idle_loops -= 1;
        } else if frame.is_boundary {
            frames.extend(runs.by_ref().take(1 + std::mem::take(&mut extra_runs)).flatten());
        }
        if frames.len() == before {
            frames.push(frame);
        }
    }
    frames.extend(runs.flatten());
    frames
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// `a` to `o` are native, `p` to `z` Python; a capital is a boundary.
    fn merged(stack: &str, end: UnwindEnd) -> String {
        let word = |c: u8| {
            u64::from(c.to_ascii_lowercase() >= b'p') << 60
                | u64::from(c.is_ascii_uppercase()) << 59
                | u64::from(c) << 8
                | 1
        };
        user_frames(&stack.bytes().map(word).collect::<Vec<_>>(), end)
            .iter()
            .map(|frame| char::from((frame.value >> 8) as u8))
            .collect()
    }

    #[test]
    fn runs_replace_the_frames_of_the_loop() {
        assert_eq!(merged("aLbLcpQrS", UnwindEnd::Complete), "apQbrSc");
        assert_eq!(merged("LbLcrS", UnwindEnd::Complete), "LbrSc", "the inner loop has no frame yet");
        assert_eq!(merged("abLcQrS", UnwindEnd::Complete), "abQrSc", "the inner loop was not recognised");
        assert_eq!(merged("aLbpQrS", UnwindEnd::Gap), "apQbrS", "the native walk ended early");
    }

    proptest! {
        #[test]
        fn only_frames_of_the_loop_disappear_and_the_order_stays(native in "[a-cL]{0,12}", python in "[p-sP-S]{0,12}", is_whole: bool) {
            let merged = merged(&format!("{native}{python}"), if is_whole { UnwindEnd::Complete } else { UnwindEnd::Depth });
            let parts: (String, String) = merged.replace('L', "").chars().partition(|c| "abc".contains(*c));
            prop_assert_eq!(parts, (native.replace('L', ""), python));
        }
    }
}
