"""A recorded death suspends a withheld letter, and the correction of a mistaken record brings the letter back."""

import json
from contextlib import asynccontextmanager
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from consilium.appkit import PatientRequest
from consilium.client.crypto.envelope import HeaderFields
from consilium.client.operations.records import records
from consilium.contracts.kernel.classes import GENERAL, NAMES
from consilium.database import addressed_letters, inbox, member_notices, recorded_deaths, referrals
from consilium.database.addressed_letters import AddressedLetter
from consilium.database.managed_wallets import ManagedWallets, StoredWallet
from consilium.gateway.shared.gate.gate import Gate
from consilium.gateway.shared.gate.ledger_limits import LedgerLimits
from consilium.gateway.workflows.letters import refresh, routes
from consilium.ledger.errors import Refused
from consilium.node.services.patient_data import referrals as patient_calls
from consilium.testkit.memory.network import DAY_MS, network

pytestmark = pytest.mark.parametrize("database_url", ["sqlite"], indirect=True)

SENSITIVE = next(category for category in NAMES if category != GENERAL)


class Sender:
    """North manages Petra's account, and has addressed a letter about her to West."""

    def __init__(self, care, database, letter):
        self.care, self.database, self.letter = care, database, letter
        gate = Gate(LedgerLimits(care.north, database))
        services = SimpleNamespace(session=care.north, database=database, gate=gate)
        access = AsyncMock(authenticate=AsyncMock(return_value=SimpleNamespace(session=care.north)))
        self.refresher, self.routes = refresh.Refresher(services), routes.LetterRoutes(services, access, None)

    def transact(self, work, *arguments):
        with self.database.write() as transaction:
            return work(transaction, *arguments)

    def record_death(self, *, has_died):
        self.transact(recorded_deaths.put, self.letter.patient, [b"patient record"] if has_died else [])

    def state(self):
        stored = self.transact(addressed_letters.current, self.letter)
        return stored and stored.state

    async def state_after(self, days):
        await self.care.pass_time(days * DAY_MS)
        await self.refresher.job.run_once()
        return self.state()

    async def state_after_event(self):
        self.transact(addressed_letters.wake, self.letter)
        return await self.state_after(0)

    async def at_desk(self, handler):
        letter_id = self.transact(addressed_letters.id_of, self.letter)
        request = Mock(match_info={"patient": self.letter.patient.hex(), "letter": letter_id.hex()})
        return json.loads((await handler(request)).body)

    async def desk_offers(self):
        listing = await self.at_desk(self.routes._list)
        return [(view["state"], view["can_release"], view["can_revoke"]) for view in listing["letters"]]

    def portal_states(self):
        patient = self.letter.patient
        request = PatientRequest(
            patient=patient,
            signer=patient,
            capacity="patient",
            is_registered=True,
            time_ms=self.care.north.clock_ms,
        )
        return [view["state"] for view in self.transact(patient_calls._letters, request)]


@pytest.fixture
def open_sender(database, monkeypatch):
    @asynccontextmanager
    async def open_with(age_days=0, category=SENSITIVE):
        for store in (addressed_letters, inbox, member_notices, recorded_deaths, referrals):
            database.prepare(store.SCHEMA)
        async with network() as care:
            ManagedWallets(database).put(StoredWallet.of(care.petra, "0" * 64))
            patient, west = care.petra.identity, care.west.identity
            addressee = {"reference": f"Organization/{west.hex()}"}
            resource = {
                "resourceType": "DocumentReference",
                "status": "current",
                "extension": [{"url": "urn:consilium:addressee", "valueReference": addressee}],
            }
            header = HeaderFields("DocumentReference", "letter", "application/fhir+json")
            payload = records.Payload(json.dumps(resource).encode(), header, (category,))
            class_map = await records.class_map_from(care.patient, care.petra)
            (letter_id,) = (
                await records.import_records(care.north, patient, [payload], class_map=class_map)
            ).records
            await care.tick()
            form = routes.ReleaseRequest(letter_id.hex(), "Folder 7")
            monkeypatch.setattr(routes, "read_value", AsyncMock(return_value=form))
            monkeypatch.setattr(refresh.notifications, "notify", AsyncMock())
            monkeypatch.setattr(routes.releases, "_has_enough_custodians", AsyncMock(return_value=True))
            sent_ms = care.north.clock_ms - age_days * DAY_MS
            yield Sender(care, database, AddressedLetter(patient, letter_id, west, west, sent_ms))

    return open_with


async def test_an_old_withheld_letter_returns_a_day_after_a_mistaken_death_is_corrected(open_sender):
    async with open_sender(age_days=40) as sender:
        assert await sender.state_after_event() == "withheld"
        sender.record_death(has_died=True)
        assert [await sender.state_after_event() for _ in range(2)] == ["ended", "ended"]
        sender.record_death(has_died=False)
        assert await sender.state_after(days=1) == "withheld"
        assert await sender.desk_offers() == [("withheld", True, False)]


@pytest.mark.parametrize(("age_days", "category"), [(40, GENERAL), (401, SENSITIVE)])
async def test_a_death_keeps_no_letter_longer_than_usual(open_sender, age_days, category):
    async with open_sender(age_days, category) as sender:
        sender.record_death(has_died=True)
        assert await sender.state_after_event() is None


async def test_a_second_death_hides_the_letter_again(open_sender):
    async with open_sender() as sender:
        for has_died, state in ((True, "ended"), (False, "withheld")):
            sender.record_death(has_died=has_died)
            assert await sender.state_after_event() == state
        sender.record_death(has_died=True)
        assert (await sender.desk_offers(), sender.portal_states()) == ([], [])


async def test_nobody_offers_a_new_release_after_a_death_but_the_desk_can_revoke_one(open_sender):
    async with open_sender() as sender:
        await sender.state_after_event()
        await sender.at_desk(sender.routes._release)
        assert await sender.state_after_event() == "released"
        sender.record_death(has_died=True)
        assert [offers[1:] for offers in await sender.desk_offers()] == [(False, True)]
        await sender.at_desk(sender.routes._revoke)
        assert (await sender.desk_offers(), sender.portal_states()) == ([("ended", False, False)], ["ended"])


async def test_a_page_that_was_loaded_before_the_death_cannot_record_a_release(open_sender):
    async with open_sender() as sender:
        await sender.state_after_event()
        sender.record_death(has_died=True)
        with pytest.raises(Refused, match=r"letters\.not_releasable"):
            await sender.at_desk(sender.routes._release)
        assert sender.transact(addressed_letters.current, sender.letter).forms == ()
