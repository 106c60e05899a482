"""What sponsors and committees do with the register, on a node in memory."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from datetime import date
from typing import Any

import pytest

from consilium.applications.register import client, contract
from consilium.applications.register.client import matching
from consilium.applications.register.client.queries import TrialHistory
from consilium.applications.register.model import registration
from consilium.applications.register.model.registration import Registration
from consilium.applications.register.tests.samples import PAIN, made, study
from consilium.client.operations.network import documents
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import MemoryNetwork, code_of, network

PROTOCOL = b"%PDF-1.7 everything about the trial"
DAY = date(2024, 3, 2)
SOONER = {**PAIN, "timeFrame": "4 weeks"}
LATER = made(status="RECRUITING", updated="2022-06-01", primary=[SOONER])


@pytest.fixture
async def care() -> AsyncIterator[MemoryNetwork]:
    async with network() as here:
        yield here


async def only(care: MemoryNetwork, text: str) -> TrialHistory:
    (known,) = await client.find(care.rpc, text)
    return known


def nameless(title: str, **more: Any) -> Registration:
    """Of a hospital, which no registry knows."""
    found = study(number="", title=title, **more)
    found["protocolSection"]["identificationModule"].pop("orgStudyIdInfo")
    return registration.build_registration(found)


def numbered(*numbers: str, **more: Any) -> Registration:
    """Without a number of the institution's own."""
    found = study(number="", **more)
    ids = [{"id": one} for one in numbers]
    found["protocolSection"]["identificationModule"] |= {
        "orgStudyIdInfo": ids[0],
        "secondaryIdInfos": ids[1:],
    }
    return registration.build_registration(found)


async def test_what_changed_is_a_version_and_the_rest_is_known(care: MemoryNetwork) -> None:
    first, second = await client.enter(care.north, [made(), LATER])
    renamed = made(title="Walking", updated="2022-07-01", primary=[SOONER])
    again = await client.enter(care.north, [made(), LATER, renamed])
    assert [(one.trial, one.version, one.is_new) for one in (first, second, *again)] == [
        (first.trial, 1, True),
        (first.trial, 2, True),
        (first.trial, 1, False),
        (first.trial, 2, False),
        (first.trial, 3, True),
    ]
    known = await only(care, "nct99000001")
    assert (known.current or made()).title == "Walking"
    assert known.facts is not None
    assert [one.kind for one in known.facts.outcome_changes] == ["timing"]


async def test_an_older_version_never_becomes_the_current_one(care: MemoryNetwork) -> None:
    await client.enter(care.north, [LATER])
    (older,) = await client.enter(care.north, [made()])
    known = await only(care, "NCT99000001")
    assert (older.version, known.current) == (2, known.said(1).registration)


async def test_one_bad_registration_among_many(care: MemoryNetwork) -> None:
    """Each is taken or refused by itself, by the client or by the ledger."""
    for number in range(contract.NAMESAKES_OF_ONE_MAX):
        await client.enter(care.north, [numbered(f"NCT0000{number:04}", "DRKS00000001")])
    said = [
        numbered("NCT99000001"),
        nameless("", primary=[]),
        numbered("NCT99000003", "DRKS00000001"),
        numbered("NCT99000002"),
    ]
    taken = await client.enter(care.north, said)
    assert [one.refusal and one.refusal.code for one in taken] == [
        None,
        "register.incomplete",
        "register.too_many",
        None,
    ]
    assert len(await client.find(care.rpc, "NCT99000003")) == 0


async def test_two_institutions_stand_beside_each_other(care: MemoryNetwork) -> None:
    await client.enter(care.north, [made()])
    await client.enter(care.south, [LATER])
    await care.catch_up()
    found = await client.find(care.rpc, "NCT99000001")
    assert [one.trial.owner for one in found] == [care.north.identity, care.south.identity]
    assert await code_of(client.amend(care.south, found[0].id, "protocol", b"x", "text/plain")) == (
        "register.not_yours"
    )


async def test_nobody_takes_a_trials_place_before_its_owner_enters_it(care: MemoryNetwork) -> None:
    """Its id follows from its owner and its number, which everybody knows."""
    (place, *_) = matching.trials_of(care.north.identity, made())
    taking = care.south.act("register.enter", contract.Enter(place, []))
    assert await code_of(taking) == "register.not_yours"
    (taken,) = await client.enter(care.north, [made()])
    assert (taken.trial, taken.refusal) == (place, None)


async def test_a_trial_without_a_number_gets_one_later(care: MemoryNetwork) -> None:
    """Its new title would make it another trial: so its owner says which one it is."""
    (taken,) = await client.enter(care.north, [nameless("Walking")])
    content = registration.written(made(title="Walking after surgery"))
    done = await client.amend(care.north, taken.trial, "registration", content, client.JSON)
    assert (done.trial, done.version) == (taken.trial, 2)
    assert not (await client.amend(care.north, taken.trial, "registration", content, client.JSON)).is_new
    assert (await only(care, "NCT99000001")).id == taken.trial
    (again,) = await client.enter(care.north, [LATER])
    assert (again.trial, again.version) == (taken.trial, 3)


@pytest.mark.parametrize(
    ("first", "second", "is_same"),
    [
        (["NCT99000001"], ["NCT99000001", "ISRCTN12345678"], True),
        (["ISRCTN12345678"], ["NCT99000001", "ISRCTN12345678"], True),
        (["NCT99000001", "2004-000446-20"], ["2004-000446-20"], True),
        (["NCT99000001", "2004-000446-20"], ["NCT99000002", "2004-000446-20"], False),
        (["NCT99000001", "2004-000446-20"], ["ISRCTN12345678", "2004-000446-20"], False),
        (["NCT99000002", "NCT99000001"], ["NCT99000001"], False),  # the first continues the second
    ],
)
async def test_which_registrations_are_of_one_trial(
    care: MemoryNetwork, first: list[str], second: list[str], is_same: bool
) -> None:
    taken = await client.enter(care.north, [numbered(*first), numbered(*second, people=7)])
    assert (taken[0].trial == taken[1].trial) is is_same
    assert [one.refusal for one in taken] == [None, None]


async def test_a_hospitals_own_number_names_the_trial_that_a_registry_knows_later(
    care: MemoryNetwork,
) -> None:
    first, second = await client.enter(care.north, [made(number=""), made()])
    assert (second.trial, second.version) == (first.trial, 2)


async def test_papers_and_registrations_follow_each_other(care: MemoryNetwork) -> None:
    (taken,) = await client.enter(care.north, [made()])
    for is_new in (True, False):
        done = await client.amend(care.north, taken.trial, "protocol", PROTOCOL, "application/pdf")
        assert (done.version, done.is_new) == (2, is_new)
    assert (await client.enter(care.north, [LATER]))[0].version == 3
    known = await only(care, "NCT99000001")
    papers = [one.version.paper for one in known.versions]
    assert papers == ["registration", "protocol", "registration"]
    await documents.withdraw(care.north, known.said(2).version.document or b"")
    await care.tick()
    known = await only(care, "NCT99000001")
    assert (known.said(2).document, known.said(2).is_closed) == (None, False)
    assert await code_of(client.read(care.rpc, known.said(2))) == "documents.withdrawn"


async def test_a_closed_file_is_opened_with_the_very_bytes(care: MemoryNetwork) -> None:
    (taken,) = await client.enter(care.north, [made()])
    closed = await client.commit(care.north, "protocol", PROTOCOL, taken.trial)
    again = await client.commit(care.north, "protocol", PROTOCOL, taken.trial)
    assert (again.version, again.code, again.is_new) == (2, closed.code, False)
    opening = (care.north, taken.trial, 2)
    said = (await only(care, "NCT99000001")).said(2)
    assert await code_of(client.read(care.rpc, said)) == "register.unread"
    assert await code_of(client.open(*opening, PROTOCOL + b"\n", "application/pdf")) == "register.other_file"
    assert await code_of(client.open(*opening, PROTOCOL, "application/pdf", bytes(16))) == (
        "register.other_file"
    )
    await client.open(*opening, PROTOCOL, "application/pdf")
    assert await code_of(client.open(*opening, PROTOCOL, "application/pdf")) == "register.open_already"
    said = (await only(care, "NCT99000001")).said(2)
    assert (said.is_closed, said.version.said_ms < (said.version.opened_ms or 0)) == (False, True)
    assert await client.read(care.rpc, said) == PROTOCOL


async def test_a_closed_registration_is_found_by_its_number_once_it_is_open(care: MemoryNetwork) -> None:
    content = registration.written(made())
    closed = await client.commit(care.north, "registration", content)
    assert (await client.commit(care.north, "registration", content)).trial == closed.trial
    assert await client.find(care.rpc, "NCT99000001") == []
    assert (await only(care, closed.trial.hex()[:4] + "…")).current is None
    await client.open(care.north, closed.trial, 1, content, client.JSON, closed.code)
    current = (await only(care, "NCT99000001")).current
    assert current is not None
    assert current.is_same(made())


async def test_a_closed_registration_opens_beside_another_trial_with_its_number(care: MemoryNetwork) -> None:
    content = registration.written(made())
    closed = await client.commit(care.north, "registration", content)
    await client.enter(care.north, [made()])
    await client.open(care.north, closed.trial, 1, content, client.JSON)
    assert len(await client.find(care.rpc, "NCT99000001")) == 2


async def test_committees_say_what_they_approved_and_no_longer_approve(care: MemoryNetwork) -> None:
    (taken,) = await client.enter(care.north, [made()])
    assert await code_of(client.approve(care.north, taken.trial, 1, DAY)) == "register.own_trial"
    await client.approve(care.south, taken.trial, 1, DAY)
    await client.approve(care.west, taken.trial, 1, DAY)
    await client.revoke(care.south, taken.trial, 1)
    await care.catch_up()
    said = (await only(care, "NCT99000001")).said(1)
    assert [one.committee for one in said.approvals] == [care.south.identity, care.west.identity]
    assert [one.committee for one in said.standing] == [care.west.identity]


async def test_offices_of_one_institution_enter_at_once(care: MemoryNetwork) -> None:
    """Numbers of documents and versions are taken by whoever is first; the others try again."""
    said = [[made(number=f"NCT9900000{number}"), made(people=number)] for number in range(3)]
    taken = await asyncio.gather(*(client.enter(care.north, one) for one in said))
    assert [one.refusal for group in taken for one in group] == [None] * 6
    assert (await only(care, "NCT99000001")).trial.versions == 4


@pytest.mark.integration
async def test_many_trials_are_found_by_their_words(care: MemoryNetwork) -> None:
    """More than one transaction has room for, and more than one page of the list."""
    count = contract.PAGE_TRIALS + 2
    said = [made(number=f"NCT{number:08}", title=f"Trial {number} of bread") for number in range(count)]
    taken = await client.enter(care.north, said)
    assert all(one.is_new for one in taken)
    assert len(await client.find(care.rpc, "")) == count
    assert (await only(care, f"{count - 1} BREAD north")).id == taken[-1].trial
    with pytest.raises(Refused, match="no version 2"):
        (await only(care, "NCT00000007")).said(2)
