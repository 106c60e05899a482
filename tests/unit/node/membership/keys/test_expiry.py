"""One list of what ends by itself, told of long before, and not from the first day."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from types import SimpleNamespace
from typing import Any, cast

import pytest

from consilium.cli.node.commands import summary
from consilium.config.loader import Config
from consilium.contracts.network.ballot import CANDIDATE_LIFETIME_MS, PROPOSAL_LIFETIME_MS, AddValidator
from consilium.contracts.people import credentials
from consilium.ledger import codec
from consilium.node.membership.keys import expiry
from consilium.node.membership.keys.expiry import ExpiringItem, ExpiryWatch
from consilium.runtime.jobs import JobRunner
from consilium.storage.chain import ChainStore
from consilium.testkit import contracts as w
from tests.unit.contracts.network.governance_fixtures import NEW_NODE, A, B, C, Council
from tests.unit.contracts.people.family_fixtures import CONTEST, ERASE_RECORD, family

DAY_MS = 24 * 60 * 60 * 1000
YEAR = ExpiringItem("certificate", "rpc", "it", 0, 365 * DAY_MS)


@pytest.mark.parametrize(("days", "near_days"), [(365, 30), (90, 22), (14, 3), (6, 1)])
def test_the_warning_starts_a_month_before_expiry_or_in_the_last_quarter(days: int, near_days: int) -> None:
    one = replace(YEAR, ends_ms=days * DAY_MS)
    assert one.is_near(one.ends_ms - near_days * DAY_MS)
    assert not one.is_near(one.ends_ms - (near_days + 1) * DAY_MS)
    assert one.describe(one.ends_ms - 1).startswith("it ends at 19")
    assert one.describe(one.ends_ms).startswith("it ended at 19")


def test_governance_deadlines_cover_votes_proposals_and_candidates() -> None:
    council = Council()
    council.decide("add", AddValidator(NEW_NODE.key.public, A.id), A, B, C)
    council.ok(B, w.proposing("p", AddValidator(w.actor("x").key.public, B.id)))

    def found(who: w.Actor, at_ms: int = council.time_ms) -> list[tuple[str, int]]:
        listed = expiry.of_governance(council.state, council.validators, who.id, at_ms)
        return [(one.kind, one.ends_ms - one.begins_ms) for one in listed]

    candidate = ("candidate", CANDIDATE_LIFETIME_MS)
    assert found(A) == [candidate, ("vote", PROPOSAL_LIFETIME_MS)]
    assert found(B) == [("proposal", PROPOSAL_LIFETIME_MS)]
    assert found(A, council.time_ms + PROPOSAL_LIFETIME_MS) == [candidate]
    council.ok(A, w.voting("p", approve=False))
    assert found(A) == [candidate]


class Chain:
    """The rows of a world's state."""

    def __init__(self, world: w.ContractHarness) -> None:
        self._world = world

    @property
    def state(self) -> Any:
        return self._world.state

    @property
    def tip(self) -> Any:
        return SimpleNamespace(time_ms=self._world.time_ms, height=0)

    def state_rows(self, after, limit) -> Any:
        return [(b"", key, value) for key, value in self._world.state.values.items()]


def credential(subject: w.Actor, days: int, **more: Any) -> credentials.Credential:
    given = {"kind": "licence", "revoked_ms": None, "holder": None, **more}
    return credentials.Credential(
        issuer=w.SOUTH.id,
        subject=subject.id,
        issued_ms=w.START_MS,
        not_after=w.START_MS + days * DAY_MS,
        **given,
    )


async def test_an_author_is_warned_of_a_guardians_erasure_until_someone_contests_it() -> None:
    world = family()
    world.ok(w.PAUL, ERASE_RECORD)
    chain = cast(ChainStore, Chain(world))
    (deadline,) = await expiry.of_credentials(chain, w.NORTH.id, world.time_ms)
    assert (deadline.name, deadline.is_near(world.time_ms)) == (CONTEST.erasure.hex(), True)
    assert await expiry.of_credentials(chain, w.WEST.id, world.time_ms) == []
    world.ok(w.NORTH, CONTEST)
    assert await expiry.of_credentials(chain, w.NORTH.id, world.time_ms) == []


async def test_only_the_latest_credential_of_each_kind_counts() -> None:
    world = w.ContractHarness()
    world.ok(w.NORTH, world.enrolment(w.DAN, w.NORTH, "practitioner"))
    for number, one in enumerate(
        (
            credential(w.DAN, 20),
            credential(w.DAN, 400),
            credential(w.DAN, 10, kind="auditor"),
            credential(w.DAN, 5, kind="part2", revoked_ms=w.START_MS),
            credential(w.SOUTH, 5),
            credential(w.NORTH, 300, kind="part2"),
        )
    ):
        world.state.apply([(credentials.CREDENTIALS.key(bytes([number]) * 16), codec.encode(one))])
    chain = cast(ChainStore, Chain(world))
    listed = await expiry.of_credentials(chain, w.NORTH.id, w.START_MS)
    assert sorted((one.detail.split()[0], (one.ends_ms - w.START_MS) // DAY_MS) for one in listed) == [
        ("auditor", 10),
        ("licence", 400),
        ("part2", 300),
    ]


def test_the_status_lists_items_that_expire_soon_and_metrics_cover_all(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    near, far = replace(YEAR, ends_ms=40 * DAY_MS, detail="one"), replace(YEAR, detail="two", name="gateway")
    monkeypatch.setattr(expiry, "certificates", lambda config: [far, near])
    world = w.ContractHarness()
    chain = cast(ChainStore, Chain(world))
    config, day_39 = cast(Config, None), 39 * DAY_MS
    watch = ExpiryWatch(lambda: config, chain, lambda: world.validators, None, wall_ms=lambda: day_39)
    watch.refresh()
    said = watch.status()
    assert [one["reason"] for one in said["soon"]] == ["one ends at 1970-02-10 00:00 UTC"]
    assert said["note"] == "one ends at 1970-02-10 00:00 UTC"
    assert not said["searching"]  # a node without a wallet has no credentials to find
    assert watch.soon == 1
    assert watch.left_s() == {"certificate": 24 * 60 * 60}


async def test_the_status_reports_searching_until_the_first_search_ends(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    world, through, looked = w.ContractHarness(), asyncio.Event(), asyncio.Queue[dict[str, Any]]()
    loop = asyncio.get_running_loop()

    async def slowly(*_: object) -> list[ExpiringItem]:
        await through.wait()
        return [ExpiringItem("credential", "ab", "a licence", 0, world.time_ms + 1)]

    class Watched(ExpiryWatch):
        def refresh(self) -> None:
            before = self.status()
            super().refresh()
            for said in (before, self.status()):
                loop.call_soon_threadsafe(looked.put_nowait, said)

    def line(said: dict[str, Any]) -> str:
        return summary({"name": "west", "height": 3, "validators": [], "healthy": True, "ending": said})

    monkeypatch.setattr(expiry, "of_credentials", slowly)
    monkeypatch.setattr(expiry, "certificates", lambda config: [])
    chain = cast(ChainStore, Chain(world))
    task = asyncio.create_task(
        JobRunner(Watched(lambda: cast(Config, None), chain, lambda: world.validators, A.id).jobs()).run()
    )
    try:
        async with asyncio.timeout(10):
            seen = [await looked.get(), await looked.get()]
            through.set()
            seen += [await looked.get(), await looked.get()]
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
    # also between the end of the search and the look that lists what it found
    assert [(one["searching"], len(one["soon"])) for one in seen] == [*[(True, 0)] * 3, (False, 1)]
    assert line(seen[0]).endswith("healthy; still scanning for credentials that expire soon")
    assert line(seen[-1]).endswith("healthy")
