use std::hint::black_box;

#[inline(never)]
fn leaf() -> u64 {
    (0..1_000_000).map(black_box).sum()
}

#[inline(never)]
fn middle() {
    black_box(leaf());
}

fn main() {
    loop {
        middle();
    }
}
