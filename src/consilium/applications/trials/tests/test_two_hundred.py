"""Two hundred people take part in a trial, from its registration to its report; a separate program draws their arms
again."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from pathlib import Path

import pytest

from consilium.applications.trials import client
from consilium.applications.trials.client import data_entry, queries, results, unblinded
from consilium.applications.trials.database.store import SiteLog
from consilium.applications.trials.formats import randomisation_file
from consilium.applications.trials.model import audit_trail, participant_key
from consilium.applications.trials.tests.client_fixtures import OUTCOMES, begun, known_as
from consilium.testkit.memory.network import later, network

pytestmark = pytest.mark.extended

PEOPLE = 200
AT_ONCE = 40
"""The number of participants whose transactions share blocks."""
SEPARATE = Path(__file__).with_name("recompute.py")


def recomputed(file: Path) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, str(SEPARATE), str(file)]
    return subprocess.run(command, capture_output=True, text=True, check=False)


@pytest.mark.integration
@pytest.mark.timeout(600)
async def test_a_trial_with_200_participants_runs_from_registration_to_report(tmp_path: Path) -> None:
    async with network() as care, SiteLog(tmp_path / "south.book") as book:
        care.share_writes()
        made = await begun(care, numbered=True, places=160)
        until_ms = later(care)
        slips = [participant_key.new() for _ in range(PEOPLE)]

        async def take_part(number: int, own: participant_key.ParticipantKey) -> None:
            signed = own.consent(care.north.chain_id, made, care.south.identity, 1, until_ms=until_ms)
            await client.consent(care.south, signed)
            await client.enrol(care.south, own.participant, known_as(f"person {number}"))
            await client.randomise(care.south, own.participant, number % 3 % 2)
            if number % 20 == 7:
                await client.leave(care.west, own.leave(care.north.chain_id, until_ms=until_ms))

        for first in range(0, PEOPLE, AT_ONCE):
            await asyncio.gather(
                *(take_part(number, slips[number]) for number in range(first, first + AT_ONCE))
            )
        for number, own in enumerate(slips):
            if number % 20 != 7:
                await data_entry.enter(
                    care.south, book, own.participant, "pain", str(number % 11), by="Dr Lee"
                )
        told = await client.assign(care.west, made)
        assert len(told) == PEOPLE - 10  # who has left by then is told no arm
        await client.record(care.south, made, book)
        await client.plan(care.north, made, b"We compare the means.")
        await client.lock(care.north, made)
        for session in (care.north, care.south):
            await client.reveal(session, made)
        await client.report(care.north, made, b"It helps.", OUTCOMES)

        found = await unblinded.check(care.south, made)
        course = await queries.course(care.south, made)
        assert (course.enrolled, course.left, course.randomised, course.reports) == (PEOPLE, 10, PEOPLE, 1)
        sizes = [list(found.arms.values()).count(arm) for arm in (0, 1)]
        assert abs(sizes[0] - sizes[1]) <= 6  # half a block in each stratum
        (row,) = await results.look(care.north, made)
        assert sum(one.values for one in row.arms.values()) == PEOPLE - 10
        assert (
            len(audit_trail.current(await data_entry.read(care.north, made, care.south.identity)))
            == PEOPLE - 10
        )

        known = await queries.look(care.south, made)
        seeds = await queries.seeds(care.south, known.trial, made)
        file = tmp_path / "randomisation.json"
        commitments, revealed = [one.commitment for one in seeds], [one.seed for one in seeds]
        design = known.trial.drawing.design
        file.write_text(randomisation_file.write(design, found.root, commitments, revealed, found.places))
        assert randomisation_file.check(file.read_bytes()) == PEOPLE
        separate = await asyncio.to_thread(recomputed, file)
        assert separate.returncode == 0, separate.stderr
        arms = dict(line.split() for line in separate.stdout.splitlines())
        assert arms == {who.hex(): randomisation_file.letters([arm]) for who, arm in found.arms.items()}
        one = told[0]
        assert randomisation_file.letters([(await unblinded.arm(care.west, one)).arm]) == arms[one.hex()]

        file.write_text(file.read_text().replace(revealed[0].hex(), revealed[1].hex()))
        refused = await asyncio.to_thread(recomputed, file)
        assert (refused.returncode, "not the one that was committed" in refused.stderr) == (1, True)
