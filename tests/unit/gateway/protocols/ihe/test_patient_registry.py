"""Likely matches, corrections and the worklist of duplicates, on the real index and queue."""

import asyncio
import json
from dataclasses import replace
from datetime import UTC, date, datetime, timedelta
from unittest import mock

import pytest
import sqlalchemy as sa

from consilium.applications.recovery.routes.details import Details, person_of, with_details
from consilium.client.operations.consent import consent
from consilium.client.operations.records import records
from consilium.client.wallet import Wallet
from consilium.contracts.access.consent import Provision
from consilium.database import open_database, staff_merges
from consilium.database.managed_wallets import ManagedWallets
from consilium.database.schema import STORES
from consilium.gateway.protocols.applications.patient_registry import MATCHES_MAX, GatewayPatientRegistry
from consilium.gateway.protocols.bulk.match.lookup_limit import LookupLimit
from consilium.gateway.protocols.ihe.backfill import IndexBackfill
from consilium.gateway.protocols.ihe.directory import PatientDirectory
from consilium.gateway.shared.gate.gate import Gate
from consilium.gateway.shared.gate.ledger_limits import LedgerLimits
from consilium.ingest.matching import duplicates, patient_index
from consilium.ingest.matching.corrected_details import CORRECTION_REPLACED
from consilium.ingest.matching.journal import IntakeJournal, KnownPerson
from consilium.ingest.matching.tables import ACCOUNTS, DETAILS, PAIRS, SCHEMA
from consilium.ingest.queue.pipeline import background_recording
from consilium.ingest.review.items import PARTLY_CONVERTED
from consilium.ingest.review.store import items_of
from consilium.testkit.memory.chain import wallet_of
from tests.support.databases import institution_config
from tests.unit.gateway.protocols.ihe.record_moves_fixtures import chart, send_message
from tests.unit.gateway.protocols.writes.desk import RECORDED_WITHIN_S, person

pytestmark = [pytest.mark.integration, pytest.mark.extended]


def registry_of(desk):
    database, gate = desk.writes.store.database, Gate(LedgerLimits(desk.care.north))
    database.prepare(staff_merges.SCHEMA)
    directory = PatientDirectory(
        IntakeJournal(database), desk.writes, gate, LookupLimit(desk.writes.clock_ms), ()
    )
    backfill = IndexBackfill(IntakeJournal(database), desk.care.north)
    return GatewayPatientRegistry(directory, gate, desk.road, desk.endpoint.askers.one, backfill)


async def register(desk, *people):
    for resource in people:
        await desk.put(resource)
    accounts = [bytes.fromhex(await desk.chart_id("Patient", resource["id"])) for resource in people]
    await desk.record()
    return accounts


async def worklist(desk, registry):
    await registry.backfill.run()
    await registry.backfill.find_duplicates()
    page = await registry.duplicates("probable", None)
    assert page.is_complete
    return sorted(sorted(patient.numbers[0] for patient in pair) for pair in page.pairs)


async def test_the_worklist_has_old_and_new_duplicates_until_staff_decide(desk, monkeypatch):
    with monkeypatch.context() as patch:  # Release bd44bff5d stored neither the details nor their keys.
        patch.setattr(patient_index, "note_details", lambda *arguments: None)
        patch.setattr(patient_index, "TERMS_VERSION", 2)
        first, second = await register(desk, person("p1", "1"), person("p2", "2"))
    third, _ = await register(desk, person("p3", "3"), person("p4", "4", "Voss", "1990-07-01"))
    registry, database = registry_of(desk), desk.writes.store.database
    await registry.backfill.find_duplicates()
    assert not (await registry.duplicates("probable", None)).is_complete
    assert await worklist(desk, registry) == [["1", "2"], ["1", "3"], ["2", "3"]]
    newest, before = duplicates.open_pairs(database, "probable", None, 2)
    oldest, end = duplicates.open_pairs(database, "probable", before, 2)
    assert (len(newest), len({*newest, *oldest}), end) == (2, 3, None)

    await registry.dismiss(await registry.find(first), await registry.find(second))
    await desk.put(person("p1", "1") | {"gender": "female"}, 200)
    await desk.record()
    decision = staff_merges.Decision("clerk", 1, "The same person.")
    with database.write() as transaction:
        merge = staff_merges.merge_accounts(transaction, second, third, decision)
    assert await worklist(desk, registry) == [["1", "3"]]
    with database.write() as transaction:
        staff_merges.undo(transaction, merge, decision)
    assert await worklist(desk, registry) == [["1", "3"], ["2", "3"]]

    database.erase(third, [SCHEMA])
    assert await worklist(desk, registry) == []
    with database.read() as transaction:
        assert transaction.execute(sa.select(PAIRS.c.state)).scalars().all() == ["dismissed"] * 2
        assert not list(transaction.rows_of(DETAILS, third))


async def test_a_patient_who_has_blocked_the_requester_is_no_match_and_in_no_pair(desk):
    first, second = await register(desk, person("p1", "1"), person("p2", "2"))
    registry, care, lee = registry_of(desk), desk.care, wallet_of("lee")
    newcomer = person("new", "3", "Udal", "1961-12-04")
    assert {patient.account for patient in await registry.likely_matches(newcomer)} == {first, second}
    assert await registry.likely_matches(person("new", "3", "Voss", "1990-07-01")) == []

    await records.enrol(care.north, "practitioner", lee)
    store = ManagedWallets(desk.writes.store.database)
    denial = Provision(0, "deny", [lee.identity], None, None, 0, care.north.clock_ms + 86_400_000, False)
    await consent.grant_provisions(care.session(store.open(store.of_account(first), str)), [denial])
    await care.tick()
    registry = replace(registry_of(desk), requester=replace(registry.requester, session=care.session(lee)))
    assert [patient.account for patient in await registry.likely_matches(newcomer)] == [second]
    assert await registry.find(first) is None
    assert await worklist(desk, registry) == []


async def test_a_correction_is_a_new_version_that_the_index_and_the_identity_check_follow(desk):
    email = {"system": "email", "value": "nora@example.org"}
    account, _ = await register(desk, person("p1", "1") | {"telecom": [email]}, person("p2", "2"))
    registry = registry_of(desk)
    assert await worklist(desk, registry) == [["1", "2"]]
    patient = await registry.find(account)
    unchanged = Details(given="Nora", family="Udall", born=date(1961, 4, 12), email=email["value"])
    assert with_details(patient.resource, unchanged) == patient.resource

    details = Details(given="Edith", family="Voss", born=date(1990, 7, 1), phone="555-0100", city="Lund")
    async with background_recording(desk.road), asyncio.timeout(RECORDED_WITHIN_S):
        for _ in range(2):
            await registry.correct(patient, with_details(patient.resource, details))
    await desk.record()
    corrected = person_of(await registry.find(account))
    assert (corrected.name, corrected.born, corrected.numbers) == ("Edith Voss", "1990-07-01", ("1",))
    assert (corrected.phone, corrected.email, corrected.city) == ("555-0100", "", "Lund")
    assert (await desk.endpoint.get("Patient/p1"))["meta"]["versionId"] == "2"
    for query in ("family=Voss", "family=Udall&birthdate=1990-07-01", "phone=555-0100"):
        assert [found["id"] for found in await desk.search(f"Patient?{query}")] == ["p1"], query
    assert await worklist(desk, registry) == []
    await desk.put(
        person("p1", "1", born="1990-07-01") | {"name": [{"family": "Voss", "given": ["Edith"]}]}, 200
    )


async def correct(desk, registry, account, details):
    patient = await registry.find(account)
    async with background_recording(desk.road), asyncio.timeout(RECORDED_WITHIN_S):
        await registry.correct(patient, with_details(patient.resource, details))
    await desk.record()


def notices_of(desk, account):
    with desk.writes.store.database.read() as transaction:
        return [notice.description.message for notice in items_of(transaction, account, PARTLY_CONVERTED)]


async def test_results_follow_a_correction_and_a_feed_that_replaces_it_is_reported(desk):
    async def send(second, message_type, details, *segments):
        time = datetime.fromtimestamp(desk.writes.clock_ms() // 1_000 + second, UTC)
        header = f"MSH|^~\\&|HIS|KH|X|KH|{time:%Y%m%d%H%M%S%z}||{message_type}|M{second}|P|2.5.1"
        await send_message(desk, header, f"PID|1||70115^^^KH&2.999.7.2&ISO^MR||{details}", *segments)

    await send(-60, "ADT^A04", "Udall^Nora||19610412|F|||1 Old Road^^Lund", "PV1|1|N")
    await register(desk, person("p2", "2"))
    registry = registry_of(desk)
    assert await worklist(desk, registry) == [["2", "70115"]]
    matches = await registry.likely_matches(person("new", "3"))
    (account,) = [patient.account for patient in matches if patient.numbers == ("70115",)]
    for street in ("2 Nwe Road", "2 New Road"):
        details = Details(given="Nora", family="Berg", born=date(1962, 5, 13), street=street, city="Lund")
        await correct(desk, registry, account, details)

    order = f"OBR|1||L1|2823-3^Potassium^LN|||20250102080000+0000{'|' * 18}F"
    result = "OBX|1|NM|2823-3^Potassium^LN||4|mmol/L|||||F"
    await send(1, "ORU^R01", "Berg^Nora||19620513|F|||1 Old Road^^Lund", order, result)
    assert len(await chart(desk, account.hex(), "Observation")) == 1
    assert person_of(await registry.find(account)).street == "2 New Road"
    assert notices_of(desk, account) == []
    for second, street in ((2, "1 Old Road"), (3, "3 Third Road")):
        await send(second, "ADT^A08", f"Berg^Nora||19620513|F|||{street}^^Lund", "PV1|1|N")
        assert person_of(await registry.find(account)).street == street
        assert notices_of(desk, account) == [CORRECTION_REPLACED]


async def test_a_fhir_sender_that_replaces_a_correction_is_reported(desk):
    (account,) = await register(desk, person("p1", "1"))
    details = Details(given="Nora", family="Udall", born=date(1961, 4, 12), phone="555-0100")
    await correct(desk, registry_of(desk), account, details)
    await desk.put(person("p1", "1") | {"gender": "female"}, 200)
    await desk.record()
    assert notices_of(desk, account) == [CORRECTION_REPLACED]


async def test_a_common_name_is_found_despite_a_mistyped_birth_date(desk):
    def maria(born):
        return {"name": [{"family": "Garcia", "given": ["Maria"]}], "birthDate": str(born)}

    database = desk.writes.store.database
    birth_dates = {index.to_bytes(16): date(1940, 1, 1) + timedelta(13 * index) for index in range(2_000)}
    with database.write() as transaction:
        for account, born in birth_dates.items():
            patient = database.patient_ref(account)
            known_person = transaction.pack(patient, KnownPerson(account, ""))
            transaction.upsert(ACCOUNTS, {"patient": patient, "person": known_person})
            patient_index.note_details(transaction, patient, maria(born))
    for account, born in list(birth_dates.items())[-20:]:
        for position in (3, 6, 9):
            text = str(born)
            mistyped = f"{text[:position]}{'2' if text[position] == '1' else '1'}{text[position + 1 :]}"
            for typed in (text, mistyped):
                matches = duplicates.matches_of(database, maria(typed))
                assert account in [match.account for match in matches[:MATCHES_MAX]], (born, typed)


def test_version_5_of_the_store_gains_the_worklist_and_keeps_its_patients(tmp_path):
    config, wallet = institution_config(tmp_path), Wallet.create("")
    accounts, resource = (b"a" * 16, b"b" * 16), json.dumps(person("p1", "1")).encode()
    with open_database(config, wallet) as database:
        IntakeJournal(database)
        with (
            database.write() as transaction,
            mock.patch.multiple(patient_index, note_details=mock.Mock(), TERMS_VERSION=2),
        ):
            for account in accounts:
                patient = database.patient_ref(account)
                known_person = transaction.pack(patient, KnownPerson(account, account.hex()))
                transaction.upsert(ACCOUNTS, {"patient": patient, "person": known_person})
                patient_index.add_terms(transaction, patient, resource)
            for table in (DETAILS, PAIRS):
                table.drop(transaction.connection)
            transaction.execute(STORES.update().where(STORES.c.name == "intake").values(version=5))
    with open_database(config, wallet) as database:
        journal = IntakeJournal(database)
        for account in accounts:
            assert journal.find_person(account) == KnownPerson(account, account.hex())
            patient_index.add_recorded(database, account, {account: resource})
        with database.read() as transaction:
            rows = duplicates.unchecked(transaction, 10)
        for row in rows:
            duplicates.check(database, row)
        (pair,), _ = duplicates.open_pairs(database, "probable", None, 10)
        assert pair.accounts == accounts
