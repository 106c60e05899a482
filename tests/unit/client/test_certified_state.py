"""A contract's rule runs on what is fetched for it: each key once, however often the rule is run."""

from __future__ import annotations

import asyncio

import pytest

from consilium.client import certified_state
from consilium.client.certified_state import CertifiedState, Remembering, RepeatedRules
from consilium.contracts.people.preferences import PREFERENCES
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader


class Node:
    """Certified state, and what was asked of it."""

    def __init__(self, values: dict[bytes, bytes]) -> None:
        self.values = values
        self.asked: list[bytes] = []

    async def state(self, key: bytes) -> tuple[bytes | None, int]:
        self.asked.append(key)
        return self.values.get(key), 7


def last(state: StateReader) -> bytes:
    """Follow entries, each of which names the next."""
    key = b"first"
    while (following := state.get(key)) is not None:
        key = following
    return key


async def test_every_key_that_a_function_reads_is_fetched() -> None:
    node = Node({b"first": b"second", b"second": b"third"})
    state = CertifiedState(node)  # type: ignore[arg-type]
    assert await state.judge(last) == b"third"
    assert await state.judge(last) == b"third"
    assert node.asked == [b"first", b"second", b"third"]


async def test_a_functions_error_reaches_the_caller() -> None:
    def refuse(state: StateReader) -> None:
        raise Refused("identity.unknown", repr(state.get(b"who")))

    with pytest.raises(Refused) as refused:
        await CertifiedState(Node({})).judge(refuse)  # type: ignore[arg-type]
    assert (refused.value.code, refused.value.detail) == ("identity.unknown", "None")


async def test_an_entry_from_a_newer_protocol_version_is_reported_as_newer() -> None:
    """It has a field more than this program knows; nothing is wrong with the node."""
    entry = codec.encode([True, False, False, True])
    state = CertifiedState(Node({PREFERENCES.key(bytes(16)): entry}))  # type: ignore[arg-type]
    with pytest.raises(Refused, match=r"codec\.newer_version"):
        await state.judge(lambda reader: PREFERENCES.get(reader, bytes(16)))


async def test_later_state_changes_override_the_values_read_earlier() -> None:
    node = Node({b"first": b"second", b"second": b"third"})
    state = CertifiedState(node, {b"first": b"second"})  # type: ignore[arg-type]
    assert await state.judge(last) == b"third"
    assert await state.after([(b"second", None)]).judge(last) == b"second"
    assert await state.judge(last) == b"third"
    assert node.asked == [b"second", b"third"]


async def test_rarely_changing_entries_are_cached_briefly(monkeypatch: pytest.MonkeyPatch) -> None:
    node = Node({b"who/ada": b"doctor"})
    source = Remembering(node, (b"who/",))  # type: ignore[arg-type]
    for _ in range(2):
        assert await source.state(b"who/ada") == (b"doctor", 7)
        assert await source.state(b"slip") == (None, 7)
    assert node.asked == [b"who/ada", b"slip", b"slip"]
    rounds: list[bytes | None] = []
    await CertifiedState(source).judge(lambda state: rounds.append(state.get(b"who/ada")))
    assert rounds == [b"doctor"]
    monkeypatch.setattr(certified_state, "REMEMBERED_S", -1)
    await source.state(b"who/ada")
    assert node.asked[3:] == [b"who/ada"]
    monkeypatch.setattr(certified_state, "REMEMBERED_MAX", 1)
    await source.state(b"who/ben")
    assert list(source._cache) == [b"who/ben"]


async def test_concurrent_reads_of_one_key_share_a_request() -> None:
    node = Node({b"who/1": b"somebody"})
    source = Remembering(node, (b"who/",))  # type: ignore[arg-type]
    impatient = asyncio.create_task(source.state(b"who/1"))
    others = [asyncio.create_task(source.state(b"who/1")) for _ in range(3)]
    await asyncio.sleep(0)
    impatient.cancel()
    assert await asyncio.gather(*others) == [(b"somebody", 7)] * 3
    assert node.asked == [b"who/1"]


async def test_a_repeated_rule_needs_one_request_and_still_sees_changes() -> None:
    values, requests, rules = {b"first": b"second", b"second": b"third"}, [], RepeatedRules()

    async def fetch(keys):
        requests.append(keys)
        return [values.get(key) for key in keys]

    assert await rules.judge(fetch, [("chain", last)]) == [b"third"]
    requests.clear()
    assert await rules.judge(fetch, [("chain", last)]) == [b"third"]
    assert requests == [[b"first", b"second", b"third"]]
    values[b"second"] = b"other"
    assert await rules.judge(fetch, [("chain", last)]) == [b"other"]
