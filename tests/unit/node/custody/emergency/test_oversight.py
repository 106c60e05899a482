"""Oversight: what is overdue is seen, told once and by others; openings are reported when blocks come again."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from consilium.contracts.access import (
    emergency,
    summaries,
)
from consilium.contracts.kernel import settings
from consilium.ledger import codec
from consilium.ledger.crypto import SigningKey
from consilium.ledger.transaction import Operation
from consilium.ledger.validators import Validator, ValidatorSet
from consilium.node.custody.emergency.api import Alarms
from consilium.node.custody.emergency.oversight import CHECKS_PER_CLEANUP, TURN_MS, Oversight
from consilium.testkit.contracts import DORA, NORTH, PETRA, SOUTH, WEST, Actor
from tests.support.lost_answers import LostResult, early_and_late
from tests.unit.contracts import care, summarising
from tests.unit.node.summarised import Tip, Ward

KEYS = [SigningKey(bytes([number]) * 32) for number in range(4)]
VALIDATORS = ValidatorSet(
    [Validator(key.public, who.id) for key, who in zip(KEYS, (NORTH, SOUTH, WEST, NORTH), strict=True)]
)


class WorldSubmitter:
    """Has the world decide, as an institution."""

    def __init__(self, ward: Ward, who: Actor) -> None:
        self.ward = ward
        self.who = who
        self.submitted: list[str] = []
        self.deaf = False

    @property
    def institution(self) -> bytes:
        return self.who.id

    async def submit(self, operation: Operation) -> str:
        self.submitted.append(operation.name)
        if self.deaf:
            return "rpc.timeout"
        world = self.ward.world
        body = world.registry.operations[operation.name].body
        return world.leaf(self.who, codec.decode(operation.body, body, 1 << 16)).code


def oversight(ward: Ward, submitter: WorldSubmitter | None, key: SigningKey = KEYS[0]) -> Oversight:
    given: dict[str, Any] = {
        "tip": lambda: Tip(ward.world.height, ward.world.time_ms),
        "submitter": submitter,
        "on_alarms": ward.__dict__.setdefault("seen", []).append,
    }
    return Oversight(
        key=key.public,
        state=lambda: ward.world.state,
        validators=lambda: VALIDATORS,
        reaches_quorum=lambda: False,
        summary_service=ward.desk,
        check_interval_s=0.0,
        **given,
    )


@pytest.fixture
def ward(tmp_path: Path) -> Ward:
    made = Ward(tmp_path)
    made.desk.deposit(PETRA.id, made.sealed.envelope)
    return made


async def look(watching: Oversight) -> Alarms:
    """A look, and another one that sees what came of it."""
    await watching.check()
    await watching.check()
    return await watching.alarms()


async def test_an_overdue_review_is_detected_and_reported_by_another_institution(ward: Ward) -> None:
    world = ward.world
    world.ok(DORA, care.declaring(world))
    own, other = WorldSubmitter(ward, SOUTH), WorldSubmitter(ward, NORTH)
    watching = oversight(ward, other)
    assert (await look(watching)).institutions[0].open == 1
    assert other.submitted == []
    world.time_ms += settings.DEFAULTS.review_ms + len(VALIDATORS.validators) * TURN_MS
    await look(oversight(ward, own, KEYS[1]))
    assert own.submitted == []  # who owes it does not report itself
    alarms = await look(watching)
    assert other.submitted == ["emergency.report_overdue"]
    (owed,) = alarms.institutions
    assert (owed.institution, [one.glass for one in owed.overdue], owed.reported) == (
        SOUTH.id,
        [care.glass()],
        1,
    )
    assert watching.status()["alarm"] is True
    await look(watching)
    assert other.submitted == ["emergency.report_overdue"]
    world.ok(WEST, emergency.ReviewEmergency(care.glass(), "justified"))
    assert (await look(watching)).institutions == ()
    assert watching.status()["alarm"] is False


async def test_nodes_take_turns_so_that_an_overdue_review_is_reported_once(ward: Ward) -> None:
    world = ward.world
    world.ok(DORA, care.declaring(world))
    world.time_ms += settings.DEFAULTS.review_ms
    submitters = [
        (WorldSubmitter(ward, who), key) for who, key in ((NORTH, KEYS[0]), (WEST, KEYS[2]), (NORTH, KEYS[3]))
    ]
    turns = [
        oversight(ward, submitter, key)._reporting_position(care.glass(), SOUTH.id)
        for submitter, key in submitters
    ]
    assert sorted(turns) == [0, 1, 2]
    for submitter, key in submitters:
        await look(oversight(ward, submitter, key))
    assert [name for submitter, _ in submitters for name in submitter.submitted] == [
        "emergency.report_overdue"
    ]


async def test_a_failed_overdue_report_is_retried_later(ward: Ward) -> None:
    world = ward.world
    world.ok(DORA, care.declaring(world))
    world.time_ms += settings.DEFAULTS.review_ms + len(VALIDATORS.validators) * TURN_MS
    submitter = WorldSubmitter(ward, NORTH)
    submitter.deaf = True
    watching = oversight(ward, submitter)
    await look(watching)
    assert (await look(watching)).institutions[0].reported == 0
    submitter.deaf = False
    assert (await look(watching)).institutions[0].reported == 1


async def test_offline_accesses_are_reported_once_a_newer_block_exists(ward: Ward) -> None:
    submitter = WorldSubmitter(ward, SOUTH)
    watching = oversight(ward, submitter, KEYS[1])
    entries = [ward.open().entry for _ in range(2)]
    assert (await look(watching)).unreported == 2
    assert submitter.submitted == []
    ward.world.time_ms = entries[-1].opened_ms + 1_000
    ward.world.block([])
    alarms = await look(watching)
    assert submitter.submitted == ["summary.report"] * 2
    assert (alarms.unreported, alarms.is_overdue) == (0, False)
    assert summaries.openings_of(ward.world.state, SOUTH.id).last == entries[-1].hash


async def test_an_unreported_offline_access_raises_an_alarm_at_its_deadline(ward: Ward) -> None:
    submitter = WorldSubmitter(ward, SOUTH)
    submitter.deaf = True
    watching = oversight(ward, submitter, KEYS[1])
    entry = ward.open().entry
    ward.world.time_ms = entry.opened_ms + 1_000
    ward.world.block([])
    assert not (await look(watching)).is_overdue
    ward.world.time_ms += settings.DEFAULTS.summary_report_ms
    assert (await look(watching)).is_overdue
    assert watching.status()["alarm"] is True


async def test_a_damaged_log_raises_an_alarm(ward: Ward, tmp_path: Path) -> None:
    ward.open()
    (file,) = (tmp_path / "log").iterdir()
    file.write_bytes(b"nonsense")
    ward.desk = ward.opened()
    assert (await look(oversight(ward, WorldSubmitter(ward, SOUTH), KEYS[1]))).is_damaged


async def test_a_periodic_check_deletes_withdrawn_summaries(ward: Ward, tmp_path: Path) -> None:
    watching = oversight(ward, None)
    ward.world.ok(PETRA, summarising.WITHDRAWAL)
    for _ in range(CHECKS_PER_CLEANUP + 1):
        await watching.check()
    assert list((tmp_path / "summaries").iterdir()) == []


@early_and_late
async def test_emergency_report_overdue_takes_effect_once_despite_a_timeout(ward, is_late):
    ward.world.ok(DORA, care.declaring(ward.world))
    ward.world.time_ms += settings.DEFAULTS.review_ms + len(VALIDATORS.validators) * TURN_MS
    watching = oversight(ward, submitter := LostResult.on(ward.world, NORTH, is_late))
    await look(watching)
    assert (await look(watching)).institutions[0].reported == 1
    assert submitter.codes == ["ok"] + ["emergency.reported_already"] * is_late


@early_and_late
async def test_summary_report_takes_effect_once_despite_a_timeout(ward, is_late):
    watching = oversight(ward, submitter := LostResult.on(ward.world, SOUTH, is_late), KEYS[1])
    ward.world.time_ms = ward.open().entry.opened_ms + 1_000
    ward.world.block([])
    assert (await look(watching)).unreported == 0
    assert submitter.codes == ["ok"] + ["summary.out_of_order"] * is_late
