"""The patient grants and revokes; nobody else does."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Any

import pytest

from consilium.client.operations.charts import access
from consilium.client.operations.consent import consent as consenting
from consilium.client.operations.records import records
from consilium.contracts.access import consent
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import MemoryNetwork, empty_network


@pytest.fixture
async def care() -> AsyncIterator[MemoryNetwork]:
    async with empty_network() as made:
        await made.admit_petra()
        yield made


def code_of(refused: pytest.ExceptionInfo[Refused]) -> str:
    return refused.value.code


def period(care: MemoryNetwork) -> tuple[int, int]:
    return care.node.clock.wall_ms - 1, care.node.clock.wall_ms + 1_000_000


async def decided(care: MemoryNetwork, purpose: str = "TREAT", compartment: bytes | None = None) -> bool:
    """Whether South may read, by the ledger's word; the general class where none is named."""
    general, _, _ = await records.general_compartment(care.patient, care.petra.identity)
    named = [compartment or general]
    return (await access.request(care.south, purpose, compartments=named)).allowed


async def test_a_granted_consent_is_stored_with_the_patients_terms(care: MemoryNetwork) -> None:
    start, end = period(care)
    first, second, third = (kept.compartment for kept in care.petra.compartments[:3])
    assert not await decided(care, compartment=first)
    identifier, committed = await consenting.grant(
        care.patient,
        care.south.identity,
        ["TREAT", "HPAYMT"],
        not_before_ms=start,
        not_after_ms=end,
        compartments=[first, second],
    )
    await care.tick()
    stored = await care.patient.state(consent.CONSENTS, identifier)
    assert stored is not None
    assert (stored.patient, stored.granted_ms, stored.revoked_ms) == (
        care.petra.identity,
        committed.time_ms,
        None,
    )
    assert [await decided(care, "TREAT", one) for one in (first, second, third)] == [True, True, False]
    assert await decided(care, "HPAYMT", second)
    assert not await decided(care, "HRESCH", second)
    west = await access.request(care.west, "TREAT", compartments=[first])
    assert not west.allowed


async def test_by_default_a_permit_covers_the_general_category_and_a_denial_covers_all(
    care: MemoryNetwork,
) -> None:
    start, end = period(care)
    general, _, _ = await records.general_compartment(care.patient, care.petra.identity)
    sensitive = next(one.compartment for one in care.petra.compartments if one.compartment != general)

    async def grant(**named: Any) -> None:
        await consenting.grant(
            care.patient, care.south.identity, ["TREAT"], not_before_ms=start, not_after_ms=end, **named
        )

    await grant()
    assert [await decided(care, compartment=one) for one in (general, sensitive)] == [True, False]
    await grant(compartments=consenting.EVERYTHING)
    assert [await decided(care, compartment=one) for one in (general, sensitive)] == [True, True]
    await grant(effect="deny")
    assert [await decided(care, compartment=one) for one in (general, sensitive)] == [False, False]


async def test_a_denial_without_purposes_covers_every_purpose(care: MemoryNetwork) -> None:
    purposes, south = ("TREAT", "HOPERAT", "HRESCH"), care.south.identity
    with pytest.raises(Refused, match=r"consent\.purpose_missing"):
        await consenting.grant(care.patient, south, not_after_ms=consenting.FOREVER)
    await consenting.grant(care.patient, south, purposes, not_after_ms=consenting.FOREVER)
    assert [await decided(care, purpose) for purpose in purposes] == [True] * 3
    await consenting.grant(care.patient, south, not_after_ms=consenting.FOREVER, effect="deny")
    assert [await decided(care, purpose) for purpose in purposes] == [False] * 3


async def test_a_delegated_consent_has_the_scope_of_its_parent(care: MemoryNetwork) -> None:
    start, end = period(care)
    given, _ = await consenting.grant(
        care.patient,
        care.south.identity,
        ["TREAT"],
        not_before_ms=start,
        not_after_ms=end,
        transferable=True,
    )
    for _ in range(2):  # at once, and when the consent is certified
        passed, _ = await consenting.pass_on(
            care.south, given, care.west.identity, ["TREAT"], not_before_ms=start, not_after_ms=end
        )
        await care.tick()
        stored = await care.patient.state(consent.CONSENTS, passed)
        parent = await care.patient.state(consent.CONSENTS, given)
        assert stored is not None
        assert parent is not None
        assert stored.provisions[0].compartments == parent.provisions[0].compartments


async def test_a_denial_overrides_a_permit(care: MemoryNetwork) -> None:
    start, end = period(care)
    for effect in ("permit", "deny"):
        await consenting.grant(
            care.patient,
            care.south.identity,
            ["TREAT"],
            not_before_ms=start,
            not_after_ms=end,
            effect=effect,
        )
    assert not await decided(care)


async def test_a_consent_expires_at_its_end_time(care: MemoryNetwork) -> None:
    start, _ = period(care)
    end = care.node.clock.wall_ms + 60_000
    await consenting.grant(
        care.patient, care.south.identity, ["TREAT"], not_before_ms=start, not_after_ms=end
    )
    assert await decided(care)
    care.node.clock.wall_ms = end
    await care.tick()
    assert not await decided(care)


async def test_a_revocation_is_stored_with_its_time(care: MemoryNetwork) -> None:
    start, end = period(care)
    identifier, _ = await consenting.grant(
        care.patient, care.south.identity, ["TREAT"], not_before_ms=start, not_after_ms=end
    )
    committed = await consenting.revoke(care.patient, identifier)
    await care.tick()
    stored = await care.patient.state(consent.CONSENTS, identifier)
    assert stored is not None
    assert stored.revoked_ms == committed.time_ms
    assert not await decided(care)
    with pytest.raises(Refused) as refused:
        await consenting.revoke(care.patient, identifier)
    assert code_of(refused) == "consent.already_revoked"


async def test_another_identity_cannot_grant_or_revoke_a_patients_consent(care: MemoryNetwork) -> None:
    start, end = period(care)
    identifier, _ = await consenting.grant(
        care.patient, care.south.identity, ["TREAT"], not_before_ms=start, not_after_ms=end
    )
    for other in (care.north, care.south):
        with pytest.raises(Refused) as refused:
            await consenting.grant(
                other, care.south.identity, ["TREAT"], not_before_ms=start, not_after_ms=end
            )
        # An institution is no patient; what it grants in its own name concerns nobody.
        assert code_of(refused) in ("consent.not_the_patient", "records.not_a_patient")
        with pytest.raises(Refused) as refused:
            await consenting.revoke(other, identifier)
        assert code_of(refused).startswith("consent.")
    await care.tick()
    stored = await care.patient.state(consent.CONSENTS, identifier)
    assert stored is not None
    assert stored.revoked_ms is None


async def test_an_invalid_consent_is_refused_with_its_error_code(care: MemoryNetwork) -> None:
    start, end = period(care)
    south = care.south.identity
    for grantee, purposes, first, last, code in (
        (bytes(16), ["TREAT"], start, end, "consent.unknown_grantee"),
        (care.petra.identity, ["TREAT"], start, end, "consent.unknown_grantee"),
        (south, ["NONSENSE"], start, end, "consent.unknown_purpose"),
        (south, ["TREAT"], end, end, "consent.bad_period"),
        (south, ["TREAT"], 0, 1, "consent.bad_period"),
        (south, [], start, end, "codec.malformed"),
    ):
        with pytest.raises(Refused) as refused:
            await consenting.grant(care.patient, grantee, purposes, not_before_ms=first, not_after_ms=last)
        assert code_of(refused) == code
    with pytest.raises(Refused) as refused:
        await consenting.revoke(care.patient, bytes(16))
    assert code_of(refused) == "consent.unknown"
