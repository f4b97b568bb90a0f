//! Sorts the frames of a user stack into call order.
//!
//! Python and PHP frames arrive after the native ones, in runs that each belong to one native frame of the interpreter
//! loop. A run replaces that frame. No interpreted frame is lost or reordered, even if the boundary marks are wrong.

use ebpf_abi::{Language, UserFrame};
use ipc::stacks::UnwindEnd;

/// Returns the frames leaf first. A native caller's address is moved from the return address back into its call
/// instruction.
pub(super) fn user_frames(words: &[u64], end: UnwindEnd) -> Vec<UserFrame> {
    let frame = |(at, word): (usize, &u64)| {
        // The kernel's own unwinder returns raw stack contents, which carry no language or boundary bits.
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
    let run_count = runs.clone().count();
    let loops = native.iter().filter(|frame| frame.is_boundary).count();
    // A complete stack is matched from the root, because the leaf may be entering or leaving the loop. A truncated
    // stack is matched from the leaf.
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

    /// In `stack`, `a` to `o` are native frames and `p` to `z` are Python frames. A capital letter marks a boundary.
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
        fn only_frames_of_the_loop_disappear_and_the_order_stays(
            native in "[a-cL]{0,12}",
            python in "[p-sP-S]{0,12}",
            is_whole: bool,
        ) {
            let end = if is_whole { UnwindEnd::Complete } else { UnwindEnd::Depth };
            let merged = merged(&format!("{native}{python}"), end);
            let parts: (String, String) = merged.replace('L', "").chars().partition(|c| "abc".contains(*c));
            prop_assert_eq!(parts, (native.replace('L', ""), python));
        }
    }
}
