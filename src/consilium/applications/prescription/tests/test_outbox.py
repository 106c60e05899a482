"""A prescription is issued or filled once, even if the outcome of the first attempt was unknown."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from consilium.appkit.cli.output import Report
from consilium.appkit.staff_actions import Desk
from consilium.applications.prescription import client
from consilium.applications.prescription.client import submission
from consilium.applications.prescription.model import slip as slips
from consilium.applications.prescription.model.document import Text, sign_text
from consilium.applications.prescription.tests.client_fixtures import WRITTEN, given, town
from consilium.applications.prescription.workflows import prescribing
from consilium.applications.prescription.workflows.dispensing_point import DispensingPoint
from consilium.applications.prescription.workflows.slip_store import SlipStore
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.transaction import VALIDITY_MAX_MS
from consilium.testkit.memory.network import code_of
from tests.unit.client.faults import fail_over, lose_response


class Pharmacy:
    """Dispenses 20 tablets each time, as a new dispense."""

    def __init__(self, here, database, code):
        self.session, self.code, self.attempts = here.linden, code, 0
        self.slips = SlipStore(database)

    async def fill(self):
        self.attempts += 1
        counter = DispensingPoint(self.session, self.slips, Report(as_json=True))
        dispenses = given(self.attempts)
        answer = await counter.act(
            self.code, lambda found, keep: client.fill(self.session, found, dispenses, keep=keep)
        )
        return answer.value["given"]


@pytest.fixture
async def here():
    async with town() as found:
        yield found


@pytest.fixture
async def pharmacy(here, database):
    return Pharmacy(here, database, (await here.issue()).slip.code)


async def test_a_fill_is_not_repeated_after_a_failover(here, pharmacy):
    fail_over(here.care, "mempool.full")
    assert await code_of(pharmacy.fill()) == "mempool.full"
    assert await pharmacy.fill() == "20"


async def test_a_fill_is_not_repeated_if_the_node_lacks_old_blocks(here, pharmacy):
    lose_response(here.care)
    await code_of(pharmacy.fill())
    here.care.rpc.fail["wait"] = [Refused("chain.height_pruned")] * 2
    assert await code_of(pharmacy.fill()) == "chain.height_pruned"
    assert await pharmacy.fill() == "20"


async def test_an_outbox_entry_written_by_a_newer_release_is_not_deleted(here, pharmacy, monkeypatch):
    lose_response(here.care)
    await code_of(pharmacy.fill())
    entry = await pharmacy.slips.unfinished(slips.read(pharmacy.code))
    newer = replace(entry, version=entry.version + 1)
    with monkeypatch.context() as patch:
        patch.setattr(submission, "UNFINISHED_VERSION", newer.version)
        await pharmacy.slips.save(newer)
    assert await code_of(pharmacy.fill()) == "codec.newer_version"
    assert await pharmacy.slips.unfinished(slips.read(pharmacy.code)) == newer


async def test_a_prescription_stays_saved_if_its_text_was_not_delivered(here, database):
    counter = DispensingPoint(here.clinic, SlipStore(database), Report(as_json=True))
    here.care.rpc.fail["letters.leave"] = [Refused("identity.suspended")]
    with pytest.raises(client.Interrupted):
        await counter.issue(
            lambda keep: client.issue(here.clinic, here.doctor, WRITTEN, here.limits(), keep=keep)
        )
    ((name, _),) = await counter.slips.all_slips()
    found, _ = await counter.show(name, save_full_slip=False)
    assert found.text.prescription == WRITTEN


async def test_a_prescription_that_expired_unsent_is_deleted(here, database, monkeypatch):
    monkeypatch.setattr("consilium.client.session.UNDECIDED_S", 0.1)
    counter = DispensingPoint(here.clinic, SlipStore(database), Report(as_json=True))
    lose_response(here.care, "submit")
    with pytest.raises(client.Interrupted) as interrupted:
        await counter.issue(
            lambda keep: client.issue(here.clinic, here.doctor, WRITTEN, here.limits(), keep=keep)
        )
    await here.care.pass_time(VALIDITY_MAX_MS + 1)
    assert await counter.resume(interrupted.value.unfinished.slip()) is None
    assert await counter.slips.all_slips() == []


async def test_the_portal_delivers_the_text_when_the_doctor_retries(here, database):
    desk = Desk(here.clinic, here.doctor.identity, Path(), database)
    draft = await prescribing.draft(
        desk, prescribing.Ordered("Ada", "Ramipril 5 mg", "60 tablets", "Dr Lee", days=28)
    )
    text = codec.decode(bytes.fromhex(draft.text), Text, 64 * 1024)
    fields = {name: getattr(text, name) for name in ("key", "clinic", "prescription", "limits", "signed_ms")}
    signed = codec.encode(sign_text(here.doctor, here.clinic.chain_id, **fields)).hex()
    lose_response(here.care)
    assert await code_of(prescribing.issue(desk, prescribing.Signed(draft.slip, signed))) == "rpc.timeout"
    await prescribing.issue(desk, prescribing.Signed(draft.slip, signed))
    assert (await client.show(here.linden, slips.read(draft.slip))).left == 60
