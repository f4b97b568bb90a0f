//! The rules by which the BPF program finds the caller of a native frame, and the rows that assign them to addresses.
//!
//! The canonical frame address (CFA) of a frame is the stack pointer of its caller.

/// How the caller's frame is found (`enum rule_kind`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum RuleKind {
    /// No rule is known for this address.
    #[default]
    Gap = 0,
    /// CFA = base + offset.
    Offset = 1,
    /// CFA = *(base + stored_at) + addend; see [`UnwindRule::stored_offset`].
    Stored = 2,
    /// CFA = *(stack pointer + 8 * base + stored_at) + addend.
    Indexed = 3,
    /// CFA = base + 8, or base + 16 if `(ip & 15) >= offset`.
    Plt = 4,
    /// The kernel's signal frame.
    Signal = 5,
    /// The frame pointer leads to the caller, whose frame may lie on another stack. A zero marks the outermost frame.
    Go = 6,
    /// The outermost frame.
    End = 7,
    /// The address has a rule that this table cannot express.
    Unsupported = 8,
}

impl RuleKind {
    /// All kinds, in the order of their numbers.
    pub const ALL: [RuleKind; 9] = [
        RuleKind::Gap,
        RuleKind::Offset,
        RuleKind::Stored,
        RuleKind::Indexed,
        RuleKind::Plt,
        RuleKind::Signal,
        RuleKind::Go,
        RuleKind::End,
        RuleKind::Unsupported,
    ];
}

/// Where a register of the caller is saved: a negative slot at CFA + 8 * slot, and a positive one at
/// base + 8 * (slot - 1). The two ends of a frame suffice, because compilers save registers there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Slot(pub i8);

impl Slot {
    /// The value is still in its register.
    pub const UNCHANGED: Slot = Slot(0);
    /// The table cannot recover the value.
    pub const LOST: Slot = Slot(i8::MIN);

    /// Returns the slot at CFA + `offset`, if it is within reach.
    pub fn below_cfa(offset: i64) -> Option<Slot> {
        let slot = i8::try_from(offset / 8).ok().filter(|slot| offset % 8 == 0 && (i8::MIN + 1..0).contains(slot));
        slot.map(Slot)
    }

    /// Returns the slot at base + `offset`, if it is within reach.
    pub fn above_base(offset: i64) -> Option<Slot> {
        i8::try_from(offset / 8 + 1).ok().filter(|_| offset % 8 == 0 && offset >= 0).map(Slot)
    }
}

/// Describes how to find the caller's frame (`struct rule`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct UnwindRule {
    pub offset: i32,
    pub kind: RuleKind,
    /// A register, as the index of its word in the kernel's `struct pt_regs`.
    pub base: u8,
    pub frame_pointer: Slot,
    pub return_address: Slot,
}

impl UnwindRule {
    /// Returns the rule of a kind that has no operands.
    pub fn of(kind: RuleKind) -> UnwindRule {
        UnwindRule { kind, ..UnwindRule::default() }
    }

    /// Returns the `offset` that holds both operands of [`RuleKind::Stored`] or [`RuleKind::Indexed`].
    pub fn stored_offset(stored_at: i16, addend: i16) -> i32 {
        i32::from(addend) << 16 | i32::from(stored_at.cast_unsigned())
    }

    pub(crate) fn to_bytes(self) -> [u8; 8] {
        let [a, b, c, d] = self.offset.to_le_bytes();
        let [frame_pointer, return_address] = [self.frame_pointer, self.return_address].map(|slot| slot.0 as u8);
        [a, b, c, d, self.kind as u8, self.base, frame_pointer, return_address]
    }
}

/// Assigns a rule to the addresses from `pc` up to the next row's `pc`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnwindRow {
    /// An ELF virtual address.
    pub pc: u32,
    pub rule: UnwindRule,
}

impl UnwindRow {
    pub const BYTES: usize = 12;

    /// Encodes the row for a parser's reply.
    pub fn to_bytes(self) -> [u8; Self::BYTES] {
        let mut bytes = [0; Self::BYTES];
        bytes[..4].copy_from_slice(&self.pc.to_le_bytes());
        bytes[4..].copy_from_slice(&self.rule.to_bytes());
        bytes
    }

    /// The inverse of [`UnwindRow::to_bytes`]. Returns `None` if the BPF program does not know the kind.
    pub fn from_bytes(bytes: [u8; Self::BYTES]) -> Option<UnwindRow> {
        let [p, q, r, s, a, b, c, d, kind, base, frame_pointer, return_address] = bytes;
        let rule = UnwindRule {
            offset: i32::from_le_bytes([a, b, c, d]),
            kind: *RuleKind::ALL.get(usize::from(kind))?,
            base,
            frame_pointer: Slot(frame_pointer as i8),
            return_address: Slot(return_address as i8),
        };
        Some(UnwindRow { pc: u32::from_le_bytes([p, q, r, s]), rule })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_round_trips_through_its_encoding_and_an_unknown_kind_is_rejected() {
        let rule = UnwindRule {
            offset: -24,
            kind: RuleKind::Offset,
            base: 31,
            frame_pointer: Slot(-2),
            return_address: Slot(2),
        };
        let row = UnwindRow { pc: 0xdead_beef, rule };
        let mut bytes = row.to_bytes();
        assert_eq!(UnwindRow::from_bytes(bytes), Some(row));

        bytes[8] = RuleKind::ALL.len() as u8;
        assert_eq!(UnwindRow::from_bytes(bytes), None);
    }

    #[test]
    fn a_slot_reaches_about_a_kibibyte_from_either_end_of_a_frame() {
        let below = [-8, -1016, -1024, -4, 0, 8].map(Slot::below_cfa);
        assert_eq!(below, [Some(Slot(-1)), Some(Slot(-127)), None, None, None, None]);
        let above = [0, 1008, 1016, 4, -8].map(Slot::above_base);
        assert_eq!(above, [Some(Slot(1)), Some(Slot(127)), None, None, None]);
    }
}
