"""An issuer follows the restore's advice after it has lost slips."""

from pathlib import Path

import pytest

from consilium.appkit import Report, StoreLocation
from consilium.applications.prescription import client
from consilium.applications.prescription.database.schema import SCHEMA
from consilium.applications.prescription.tests.client_fixtures import town
from consilium.applications.prescription.workflows import medication_list
from consilium.applications.prescription.workflows.dispensing_point import DispensingPoint
from consilium.applications.prescription.workflows.slip_store import SlipStore
from consilium.ledger.errors import Refused
from tests.support import lost_work


@pytest.mark.integration
async def test_an_issuer_lists_suspends_and_cancels_a_prescription_whose_slip_is_lost(tmp_path: Path) -> None:
    async with town() as parties:
        care, clinic = parties.care, parties.clinic
        slip = (await parties.issue()).slip
        await client.release(parties.linden, await client.claim(parties.linden, slip))
        with StoreLocation(tmp_path / "restored").open(SCHEMA) as database:
            (loss,) = lost_work.compare(care, database, clinic.identity)
            assert loss["kind"] == "prescription"
            practice = DispensingPoint(clinic, SlipStore(database), Report(as_json=True))
            assert [medicine.slip for medicine in await medication_list.of_slips(practice)] == [loss["id"]]

            await practice.act(loss["id"], lambda status, _: client.hold(clinic, status))
            assert (await client.look(parties.linden, slip)).state.stopped
            await practice.act(loss["id"], lambda status, _: client.cancel(clinic, status))
            with pytest.raises(Refused, match=r"prescription\.cancelled"):
                await client.claim(parties.linden, slip)
            assert [medicine.value["state"] for medicine in await medication_list.of_slips(practice)] == [
                "cancelled"
            ]

            await practice.show(slip.code, save_full_slip=False)
            (medicine,) = await medication_list.of_slips(practice)
            assert medicine.name != medication_list.LOST_MEDICINE
            assert lost_work.remaining(care, database) == []
