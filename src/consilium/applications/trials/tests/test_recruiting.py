"""Finding people for a trial: who is counted, who is asked, and what others learn of it."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from consilium.applications.trials import client
from consilium.applications.trials.cli.recruitment import app
from consilium.applications.trials.client import recruiting
from consilium.applications.trials.contract import recruitment
from consilium.applications.trials.database.store import SiteLog
from consilium.applications.trials.model import eligibility, screening
from consilium.applications.trials.tests.client_fixtures import begun
from consilium.applications.trials.tests.recruiting_fixtures import TODAY, WANTED, chart, patient, raw
from consilium.client import wallet as wallets
from consilium.client.wallet import Cost
from consilium.config.simulated_clock import reach
from consilium.formats.terminology import Matcher, Truth
from consilium.ledger.errors import Refused
from consilium.testkit.memory.chain import wallet_of
from consilium.testkit.memory.commands import MemoryNode
from consilium.testkit.memory.network import DAY_MS, code_of, network

pytestmark = pytest.mark.extended


@pytest.mark.parametrize(
    ("said", "is_fit"),
    [
        ({}, True),
        ({"code": "J46"}, False),
        ({"code": "J451"}, False),
        ({"born": "2008-03-01"}, True),  # 18 today
        ({"born": "2008-03-02"}, False),
        ({"born": "1961-03-01"}, False),  # 65 today
        ({"born": ""}, False),
        ({"gender": "male"}, False),
        ({"medicine": "r03dc03"}, False),
        ({"deceasedDateTime": "2025-01-01"}, False),
    ],
)
def test_screening_decides_whether_a_chart_meets_the_criteria(said: dict[str, Any], is_fit: bool) -> None:
    result, _ = screening.screen(eligibility.read(raw()), chart(**said), TODAY, Matcher())
    assert (result is Truth.YES) is is_fit


def test_criteria_parsing_is_lenient_and_explains_invalid_criteria() -> None:
    typed = {
        "Title": "Two medicines for asthma",
        "WHO": {**WANTED["who"], "sex": "Female"},
        "not": WANTED["not"],
    }
    marked = json.dumps(typed).encode("utf-16")
    assert eligibility.read(marked) == eligibility.read(raw())
    wrong = {
        b"age > 18": "Expecting value",
        raw(who={}): "no inclusion criteria",
        raw(who={"sql": "1=1"}): "sql",
        raw(who={"sex": "both"}): "female, male",
        raw(who={"age": {"from": 65, "below": 18}}): "age range from 65",
        raw(who={"age": {"from": "18"}}): "age",
    }
    for given, told in wrong.items():
        with pytest.raises(Refused, match=told) as refused:
            eligibility.read(given)
        assert refused.value.code == "trials.bad_criteria"


@pytest.mark.integration
async def test_recruitment_hides_small_counts_invitees_and_declined_invitations(tmp_path: Path) -> None:
    async with network() as care:
        care.share_writes()
        trial = await begun(care)  # South is its site
        call = await recruiting.publish(care.north, trial, raw())
        ann, bob = [await patient(care, care.north, chart()) for _ in range(2)]
        man = await patient(care, care.north, chart(gender="male"))
        silent = await patient(care, care.north, chart(), None)
        people = [one.identity for one in (ann, bob, man, silent)]
        least, _ = await client.count(care.north, call, people)
        assert least == 0
        assert (await recruiting.counts(care.south, await recruiting.call_of(care.south, call)))[
            care.north.identity
        ].least == 0
        assert await code_of(client.count(care.north, call, people)) == "trials.taken"

        sent, submit = [], care.rpc.submit

        async def handed_in(transactions: list[bytes]) -> Any:
            sent.extend(transactions)
            return await submit(transactions)

        care.rpc.submit = handed_in  # type: ignore[method-assign]
        async with SiteLog(tmp_path / "north.book") as book:
            assert await client.invite(care.north, call, people, book) == 2
            assert len(sent) == 5  # each was asked of the ledger alike, and one letter was sent
            assert not any(one in raw_ for one in people for raw_ in sent)
            assert await client.invite(care.north, call, people, book) == 0  # nobody is asked twice
            assert len(sent) == 10  # which does not show: the ledger is asked about everybody again
            assert (
                len({len(one.sealed) for one in book.invitations}) == 1
            )  # and as long for nobody as for two
        assert [await recruiting.invitations(one) for one in (man, silent)] == [[], []]
        asked = [await recruiting.invitation_to(one, trial) for one in (ann, bob)]

        heard = await care.rpc.events(kinds=["trials.answered"])
        assert await client.answer(bob, asked[1], None) is None  # no is silence
        assert await care.rpc.events(kinds=["trials.answered"]) == heard == []
        await client.answer(ann, asked[0], "Ann, 020 7946 0000, after six")
        (yes,) = await recruiting.volunteers(care.south, trial)
        assert (yes.reach, yes.asked_by) == ("Ann, 020 7946 0000, after six", care.north.identity)
        assert await recruiting.volunteers(care.north, trial) == []  # the sponsor is told of nobody

        care.node.clock.wall_ms += recruitment.INVITED_MS + DAY_MS
        await reach([care.north], care.node.clock.now_ms())
        assert await code_of(recruiting.invitation_to(bob, trial)) == "trials.not_invited"
        assert await code_of(client.answer(bob, asked[1], "Bob")) == "trials.call_over"
        again = await recruiting.invitation_to(ann, trial)  # a yes can still be taken back
        await client.answer(ann, again, None)
        assert await recruiting.volunteers(care.south, trial) == []
        assert await code_of(recruiting.invitation_to(ann, trial)) == "trials.not_invited"


async def test_an_unsent_invitation_is_sent_by_the_next_call(tmp_path: Path) -> None:
    async with network() as care:
        care.share_writes()
        trial = await begun(care)
        call = await recruiting.publish(care.north, trial, raw())
        ann = await patient(care, care.north, chart())
        async with SiteLog(tmp_path / "north.book") as book:
            care.rpc.fail["letters.leave"] = [Refused("rpc.unreachable", "")]
            asking = client.invite(care.north, call, [ann.identity], book)
            assert await code_of(asking) == "rpc.unreachable"
        assert await recruiting.invitations(ann) == []
        async with SiteLog(tmp_path / "north.book") as book:
            assert await client.invite(care.north, call, [ann.identity], book) == 0
        assert len(await recruiting.invitations(ann)) == 1


def test_the_answer_command_needs_either_contact_details_or_the_no_option(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("CONSILIUM_PASSPHRASE", "a sentence of words")
    petra = tmp_path / "petra.wallet"
    wallets.save(wallet_of("petra"), petra, "a sentence of words", Cost(1, 8 * 1024))
    for typed in ((), ("--no", "--reach", "020"), ("--reach", " "), ("--reach", "0" * 501)):
        refused = MemoryNode().run(app, "answer", "9f" * 16, *typed, "--wallet", str(petra), status=2)
        assert "--reach" in refused["error"]["detail"]
    missing = MemoryNode().run(app, "answer", "9f" * 16, "--no", "--wallet", str(petra), status=1)
    assert missing["error"]["code"] == "trials.not_invited"


def test_a_published_count_is_rounded_down_to_hide_individuals() -> None:
    counts = {0: 0, 1: 0, 10: 0, 11: 11, 19: 11, 20: 20, 39: 30, 1234: 1230}
    assert {one: recruitment.at_least(one) for one in counts} == counts
