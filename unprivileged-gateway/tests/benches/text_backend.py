"""Counts the records in formats that `loadgen sink` does not know, by searching them for IDs."""

import re

from testkit.checks import expect


class TextBackend:
    """Keeps all data of a round in memory. A subclass passes it to `add` in blocks of whole records."""

    def __init__(self) -> None:
        self.blocks: list[bytes] = []
        self.count = 0

    def add(self, block: bytes) -> None:
        self.blocks.append(block)
        self.count += block.count(b"bh:")

    def arrived(self) -> int:
        """Returns the number of records so far, including repeated ones."""
        return self.count

    def verify(self, records: int, mark: bytes) -> None:
        """`mark` occurs once in each record that the system has parsed."""
        unique = len({found for block in self.blocks for found in re.findall(rb"bh:\w{8}:\w{12}", block)})
        expect(unique == self.count == records, f"{unique} of {records} records arrived, {self.count} times")
        parsed = sum(block.count(mark) for block in self.blocks)
        expect(parsed == records, f"{parsed} of {records} records were parsed")
