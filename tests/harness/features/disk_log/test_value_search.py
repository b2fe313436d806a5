"""Stored values are found in their usual encodings, for as long as any file has them."""

import struct

import pytest

from harness.api.capabilities import DiskChange, FileBlock
from harness.api.copies import CopyLoss
from harness.features.disk_log.search import find_copies
from harness.features.disk_log.stored_values import StoredValues
from harness.history.operation import Invocation

VALUE = StoredValues().encode(Invocation(f="append", args=("list-0", 7))).args[1]
TEXT = b"%d" % VALUE


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number % 128 + 128]) + varint(number // 128)


def lifetimes(*flushes: list[FileBlock] | None) -> list[tuple[object, ...]]:
    """Return the copies of `VALUE` after flushes at the times 1, 2 and so on. None formats the disk."""
    changes = [DiskChange(at_ns, blocks is None, blocks or []) for at_ns, blocks in enumerate(flushes, 1)]
    copies = find_copies({"n1": changes}, [VALUE], 0)[VALUE]
    return [(copy.file, copy.disk_ns, copy.lost_ns, copy.loss) for copy in copies]


@pytest.mark.parametrize(
    "encoded",
    [
        TEXT,
        varint(VALUE),
        varint(2 * VALUE),
        *(struct.pack(form, VALUE) for form in ("<q", ">q", "<d", ">d")),
    ],
)
@pytest.mark.parametrize("header_bytes", [0, 24, 40])
def test_a_value_is_found_once_both_of_its_blocks_are_durable(encoded: bytes, header_bytes: int) -> None:
    first = FileBlock(12, 0, "log", encoded[:4].rjust(4096))
    second = FileBlock(12, 1, "log", bytes(header_bytes) + encoded[4:])
    assert lifetimes([first], [second]) == [("log", 2, None, None)]


def test_a_similar_value_is_not_found() -> None:
    assert lifetimes([FileBlock(12, 0, "log", b"%d" % (VALUE + 1))]) == []


def test_a_copy_lasts_while_any_file_has_the_value() -> None:
    logged = FileBlock(12, 0, "log", TEXT)
    compacted = [FileBlock(12, 0, "", b""), FileBlock(13, 0, "snapshot", TEXT)]
    truncated = FileBlock(13, 0, "snapshot", TEXT[:9])
    assert lifetimes([logged], compacted, [truncated], [logged], None) == [
        ("log", 1, 3, CopyLoss.TRUNCATED),
        ("log", 4, 5, CopyLoss.WIPED),
    ]


def test_only_elements_are_replaced_and_replies_show_them_again() -> None:
    values = StoredValues()
    parts = (("append", "list-0", 7), ("increment", "counter-0", 7), ("get", "list-0", None))
    (encoded,) = values.encode(Invocation(f="txn", args=(parts,))).args
    assert encoded == (("append", "list-0", VALUE), *parts[1:])
    assert values.decode([("get", "list-0", [3, VALUE, VALUE + 1])]) == [["get", "list-0", [3, 7, VALUE + 1]]]


def test_stored_values_are_distinct_and_have_fifteen_digits() -> None:
    values = StoredValues()
    for element in range(2000):
        values.encode(Invocation(f="add", args=("set-0", element)))
    assert len(values.elements) == 2000
    assert all(10**14 <= value < 2**48 for value in values.elements)
