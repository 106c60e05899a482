"""`records.reasons` over a node whose state is a dict."""

from __future__ import annotations

from typing import Any

from consilium.contracts.records.records import RECORDS, Record
from consilium.contracts.writing.writing import WRITTEN, Written
from tests.unit.node.rpc.identity_fixtures import Node, answered

AUTHOR, BUNDLE = b"\x01" * 16, b"\x02" * 16


def record(bundle: bytes) -> Record:
    return Record(bytes(16), [], 0, AUTHOR, bundle, 0, bytes(32), bytes(32), 1)


async def test_the_write_basis_of_each_record_is_explained_in_text() -> None:
    node = Node()
    ids = [bytes([number]) * 16 for number in range(5)]
    for number, written in enumerate(
        (
            Written("treatment", bytes(16), None, 1),
            Written("none", None, None, 1),
            Written("none", None, None, 1, "hidden", bytes(16)),
            None,
        )
    ):
        bundle = bytes([10 + number]) * 16
        node.put(RECORDS.key(ids[number]), record(bundle))
        if written is not None:
            node.put(WRITTEN.key(AUTHOR, bundle), written)
    found: list[dict[str, Any]] = (
        await answered(node, "records.reasons", {"records": [one.hex() for one in ids]})
    )["result"]["records"]
    told = [(one["reason"], one["confirmed"], one["hidden"]) for one in found[:4]]
    assert told == [
        ("treatment", True, False),
        ("none", False, False),
        ("none", False, True),
        (None, None, False),
    ]
    assert found[1]["why"].startswith("not confirmed")
    assert found[4] == {"record": ids[4].hex(), "author": None}
