"""What the recorder repeats of an account's set-up after its first record."""

from unittest import mock

import pytest

from consilium.ingest import intake
from consilium.ingest.queue import recorder
from consilium.ingest.queue.api import Change
from tests.unit.ingest.queue.pipeline_fixtures import (
    ADA,
    database_setting as database_setting,
    opened as opened,
    pulse,
)

pytestmark = pytest.mark.integration


@pytest.mark.parametrize(
    ("is_served", "has_lost_blocks", "kept_s", "set_up_count"),
    [(True, False, 3_600, 0), (False, False, 3_600, 1), (True, True, 3_600, 1), (True, False, -1, 1)],
    ids=["ordinary", "after missed key shares", "after a recovery", "after a day"],
)
async def test_a_later_record_checks_the_basis_but_repeats_the_set_up_only_if_that_may_repair_it(
    opened, monkeypatch, is_served, has_lost_blocks, kept_s, set_up_count
):
    open_compartments = intake.recording.open_compartments

    async def open_and_serve_all(*arguments, note_unserved, **options):
        return await open_compartments(*arguments, **options)

    if is_served:  # Two of this network's custodians have no node, so they really miss their shares.
        monkeypatch.setattr(intake.recording, "open_compartments", open_and_serve_all)
    async with opened() as hospital:
        await hospital.bring(ADA, Change("Observation/1", pulse(61, "1")))
        monkeypatch.setattr(recorder, "may_have_lost_blocks", mock.AsyncMock(return_value=has_lost_blocks))
        monkeypatch.setattr(recorder, "SETUP_CACHE_S", -1)
        monkeypatch.setattr(recorder, "SETUP_KEPT_S", kept_s)
        with (
            mock.patch.object(intake.writing, "invite", wraps=intake.writing.invite) as invite,
            mock.patch.object(
                intake.managed, "has_opted_in", wraps=intake.managed.has_opted_in
            ) as protection,
            mock.patch.object(
                intake.recording, "class_map_from", wraps=intake.recording.class_map_from
            ) as set_up,
        ):
            await hospital.bring(Change("Observation/2", pulse(62, "2")))
    assert (invite.call_count, protection.call_count, set_up.call_count) == (1, 1, set_up_count)
