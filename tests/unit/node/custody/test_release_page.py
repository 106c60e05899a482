"""A page of a release: places that lead on, bounds, what is withheld by name, what the journal must know."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest
from hypothesis import given, strategies as st

from consilium.contracts.access.accounting import (
    RELEASED_RECORDS_MAX,
    VERDICTS_MAX,
)
from consilium.ledger.errors import Refused
from consilium.node.custody import release_page
from consilium.node.custody.release_page import Page, decode_position, encode_position
from consilium.storage.releases import ReleaseKey, ReleaseNote


def add(page, verdict, position, epoch=0, envelope=b""):
    record = release_page.PermittedRecord(bytes([position]), position, SimpleNamespace(epoch=epoch), envelope)
    assert page.permit(record, len(envelope), {})
    page.add(verdict, None, [record])


@given(st.integers(0, VERDICTS_MAX - 1), st.integers(0, RELEASED_RECORDS_MAX - 1))
def test_a_position_decodes_to_its_verdict_and_record(verdict: int, offset: int) -> None:
    assert decode_position(encode_position(verdict, offset)) == (verdict, offset)


def test_positions_follow_the_order_of_the_decision() -> None:
    places = [
        encode_position(*one) for one in ((0, 0), (0, 9), (0, RELEASED_RECORDS_MAX - 1), (1, 0), (119, 5))
    ]
    assert places == sorted(places)


def test_a_page_has_room_for_one_envelope_of_any_length(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(release_page, "PAGE_BYTES_MAX", 10)
    page = Page()
    assert page.has_room(1_000)
    add(page, 0, 0, envelope=bytes(8))
    assert page.has_room(2)
    assert not page.has_room(3)
    assert not page.ends_before(b"next")
    add(page, 0, 1, envelope=bytes(2))
    assert page.ends_before(b"next")


@pytest.mark.parametrize("limit", ["PAGE_PARTIALS_MAX", "PAGE_POSITIONS_MAX", "PAGE_RECORDS_MAX"])
def test_a_page_limits_both_released_and_examined_records(
    monkeypatch: pytest.MonkeyPatch, limit: str
) -> None:
    monkeypatch.setattr(release_page, limit, 2)
    page = Page()
    for place in range(2):
        assert not page.ends_before(b"next")
        page.examined_count += 1
        add(page, 0, place)
    assert page.ends_before(b"next")


def test_a_page_yields_one_journal_entry_per_verdict() -> None:
    page = Page()
    for verdict, place, epoch in ((0, 4, 2), (3, 0, 0), (0, 7, 2)):
        add(page, verdict, place, epoch)
    decision: Any = SimpleNamespace(
        verdicts=[SimpleNamespace(valid_until=100 + n) for n in range(4)], automated=True
    )
    assert list(page.notes(b"t" * 32, 5, decision, 9)) == [
        ReleaseNote(ReleaseKey(b"t" * 32, 5, 0), 2, (4, 7), 9, 100, is_automated=True),
        ReleaseNote(ReleaseKey(b"t" * 32, 5, 3), 0, (0,), 9, 103, is_automated=True),
    ]


def withheld(*codes: str) -> Page:
    page = Page()
    for number, code in enumerate(codes):
        page.withhold(number, None, Refused(code, "why"))
    return page


def test_an_empty_page_with_a_single_reason_raises_that_error() -> None:
    with pytest.raises(Refused, match=r"access\.epoch_ended: why"):
        withheld("access.epoch_ended", "access.epoch_ended").refuse_empty(0)
    foreign = Page(custody_by_epoch={(b"", 0): False, (b"", 1): False})
    with pytest.raises(Refused, match=r"custodian\.not_ours"):
        foreign.refuse_empty(0)


def test_a_page_raises_no_error_unless_one_reason_blocks_the_whole_release() -> None:
    withheld("access.epoch_ended", "vault.unknown").refuse_empty(0)
    withheld("vault.unknown").refuse_empty(7)  # a later page: something may have come before
    more = withheld("vault.unknown")
    more.next = 5
    more.refuse_empty(0)
    partly = withheld("vault.unknown")
    add(partly, 1, 0)
    partly.refuse_empty(0)
    Page().refuse_empty(0)  # all of it is withheld by the patient's conditions, which nobody says
    Page(custody_by_epoch={(b"", 0): False, (b"", 1): True}).refuse_empty(0)
