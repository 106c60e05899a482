"""Staff have names for the patients on whose records they acted, and for nobody who collects them."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from consilium.client.operations.charts import access
from consilium.client.operations.consent import consent
from consilium.client.operations.records import records as recording
from consilium.client.rpc.staff_names import StaffNamesRequest, names_digest
from consilium.client.wallet import Wallet
from consilium.config.staff_names import StaffNames, staff_address_book
from consilium.ledger.crypto import verify
from consilium.ledger.errors import Refused
from consilium.node.services.staff_directory.service import CLOCK_MS_MAX, StaffDirectory
from consilium.runtime.clock import NodeClock
from consilium.testkit.memory.chain import wallet_of
from consilium.testkit.memory.network import MemoryNetwork, empty_network


class Clinic:
    """North's desk, and Lee and Kim, who work there."""

    def __init__(self, care: MemoryNetwork, folder: Path) -> None:
        self.care, self.lee, self.kim = care, wallet_of("lee"), wallet_of("kim")
        self.own = care.harness.wallets[0]
        self.logged_readers: dict[bytes, set[bytes]] = {}
        self.desk = StaffDirectory(
            names=StaffNames(folder),
            wallet=self.own,
            chain=care.node.executor.store,
            chain_id=care.harness.chain_id,
            readings=None,
            clock=NodeClock(care.node.clock.now_ms),
            logged_readers=lambda patient: self.logged_readers.get(patient, set()),
        )

    def asked(self, who: Wallet, patients: Sequence[bytes] = (), **changes: Any) -> StaffNamesRequest:
        question = StaffNamesRequest(
            asker=who.identity,
            key=who.signing.public,
            patients=tuple(patients) or (who.identity,),
            practitioners=(self.lee.identity, self.kim.identity, self.care.petra.identity),
            asked_ms=self.care.node.clock.now_ms(),
        )
        question = replace(question, **changes)
        digest = question.digest(self.care.harness.chain_id, self.own.identity)
        return replace(question, signature=who.signing.sign(digest))

    def named(self, who: Wallet, *patients: bytes) -> list[str]:
        return [one.name for one in self.desk.names(self.asked(who, patients)).names]


@pytest.fixture
async def clinic(tmp_path: Path) -> AsyncIterator[Clinic]:
    async with empty_network() as care:
        await care.admit_petra()
        found = Clinic(care, tmp_path)
        for one, name in ((found.lee, "Dr. Lee"), (found.kim, "Kim")):
            await recording.enrol(care.north, "practitioner", one)
            staff_address_book(tmp_path).set_name(one.identity, name)
        staff_address_book(tmp_path).set_name(care.petra.identity, "Petra")  # who does not work there
        yield found


async def test_only_a_patient_or_representative_learns_the_names_of_accessing_staff(clinic: Clinic) -> None:
    care, petra, paul = clinic.care, clinic.care.petra, wallet_of("paul")
    await recording.enrol(care.north, "patient", paul)
    now_ms = care.node.clock.now_ms()
    for who in (clinic.lee, clinic.kim):  # a consent is the patient's act alone
        await consent.grant(
            care.patient, who.identity, ["TREAT"], not_before_ms=now_ms, not_after_ms=now_ms + 3_600_000
        )
    await care.tick()
    assert clinic.named(petra) == []

    general, _, _ = await recording.general_compartment(care.patient, petra.identity)
    await access.request(care.session(clinic.lee), "TREAT", compartments=[general])
    assert clinic.named(petra) == ["Dr. Lee"]
    assert clinic.named(paul) == clinic.named(paul, petra.identity) == []
    # Whoever speaks for the patient is told too: here the hospital that manages the account.
    assert clinic.named(clinic.own, petra.identity) == ["Dr. Lee"]


async def test_only_the_patient_learns_the_name_of_a_reader_in_an_application(clinic: Clinic) -> None:
    petra = clinic.care.petra
    clinic.logged_readers[petra.identity] = {clinic.kim.identity}
    assert clinic.named(petra) == ["Kim"]
    assert clinic.named(clinic.own, petra.identity) == []


async def test_the_response_is_signed_and_the_request_is_authenticated(clinic: Clinic) -> None:
    petra = clinic.care.petra
    asked = clinic.asked(petra)
    said = clinic.desk.names(asked)
    digest = asked.digest(clinic.care.harness.chain_id, clinic.own.identity)
    assert verify(said.key, names_digest(digest, said.names), said.signature)

    late = clinic.asked(petra, asked_ms=asked.asked_ms - CLOCK_MS_MAX - 1)
    for wrong in (replace(asked, practitioners=(clinic.kim.identity,)), late):
        with pytest.raises(Refused, match=r"staff\.bad_question"):
            clinic.desk.names(wrong)
    with pytest.raises(Refused, match=r"identity\.key_not_authorised"):
        clinic.desk.names(clinic.asked(clinic.lee, asker=petra.identity))


def test_names_are_sanitised_and_an_edited_list_is_reloaded(tmp_path: Path) -> None:
    who, names = bytes(16), StaffNames(tmp_path)
    assert names.all() == {}
    path = staff_address_book(tmp_path).path
    for written, shown in (
        ("Dr. Ada Miller", "Dr. Ada Miller"),
        ("\u202eDr.\u0007 \u05d3\u05d4 \u200b", "Dr. \u05d3\u05d4"),
        ("<b>Ada</b>", "<b>Ada</b>"),
        ("M" * 500, "M" * 64),
    ):
        path.write_text(f"{who.hex()} {written}\n", encoding="utf-8")
        assert names.all() == {who: shown}
    path.write_bytes(bytes(2 * 1024 * 1024))
    assert names.all() == {}
