"""Each institution's copy of a prescription belongs to the patient whenever the product knows the account."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from consilium.appkit import Report, load_table
from consilium.applications.prescription import client
from consilium.applications.prescription.client.order_marks import Review
from consilium.applications.prescription.database import drafts
from consilium.applications.prescription.database.schema import DELIVERIES, ORDERS, PREFIXES, SCHEMA, SLIPS
from consilium.applications.prescription.database.tables import SlipTables
from consilium.applications.prescription.formats import orders, typed_orders
from consilium.applications.prescription.model import slip as slips
from consilium.applications.prescription.model.document import account_of
from consilium.applications.prescription.model.draft import Draft
from consilium.applications.prescription.tests.client_fixtures import town
from consilium.applications.prescription.workflows import issuing
from consilium.applications.prescription.workflows.dispensing_point import DispensingPoint
from consilium.applications.prescription.workflows.slip_store import SlipStore
from consilium.applications.prescription.workflows.strict_checks import require_issuable
from consilium.database import versions
from consilium.database.schema import STORES
from consilium.formats.terminology import Drug, DrugTable
from consilium.ingest.matching.journal import IntakeJournal, KnownPerson
from consilium.ingest.validation.patient_identifiers import record_number_keys
from consilium.ledger.errors import Refused
from tests.unit.config.strict_fixtures import in_strict_mode

NOBODY = b"n" * 16


async def order_for(here, name, medicine="Dolutegravir 50 mg"):
    order = typed_orders.Order(medicine, None, typed_orders.amount("30 tablets"), 0, 0, name, None, True)
    return await orders.parse_orders(here.clinic, order, "Dr Lee", None, None)


@pytest.fixture
def saved_owners(monkeypatch):
    """Collect the owner of every version of a slip that is written, because the journal may ship any of them."""
    owners, write = set(), SlipTables._write

    def record_owner(tables, slip, row, patient_ref):
        owners.add(patient_ref)
        write(tables, slip, row, patient_ref)

    monkeypatch.setattr(SlipTables, "_write", record_owner)
    return owners


async def test_the_practice_and_the_pharmacy_save_a_prescription_from_a_chart_for_its_patient(
    database, saved_owners
):
    async with town() as here:
        account, store = here.care.patient.identity, SlipStore(database)
        practice = DispensingPoint(here.clinic, store, Report(as_json=True))
        pharmacy = DispensingPoint(here.linden, store, Report(as_json=True))
        typed_order = await order_for(here, "Ines Moreau")
        (order,) = await issuing.with_accounts(practice, typed_order, account, None)
        status = await issuing.issue(practice, here.doctor, order, None, Review())
        await practice.save(status)
        with pytest.raises(Refused, match="duplicate"):
            await issuing.issue(practice, here.doctor, typed_order[0], None, Review())

        for name, expected_account in (("Moreau, Ines", account), ("Bea Other", None)):
            (renewal,) = await issuing.with_accounts(practice, await order_for(here, name), None, status.slip)
            assert account_of(renewal.prescription.patient) == expected_account
        assert await issuing.with_accounts(practice, typed_order, NOBODY, None) == list(typed_order)

        with database.write() as transaction:  # The same database now stands for the pharmacy's.
            for table in (SLIPS, PREFIXES):
                transaction.execute(table.delete().where(table.c.patient == database.patient_ref(account)))
        assert await store.all_slips() == []
        await pharmacy.act(
            status.slip.code, lambda current, keep: client.claim(here.linden, current, keep=keep)
        )
        assert len(await store.all_slips()) == 1
        assert saved_owners == {database.patient_ref(account)}


async def test_a_record_number_links_an_order_if_it_identifies_exactly_one_patient(database):
    ines, bea = b"i" * 16, b"b" * 16
    for account, number in ((ines, "A-4711"), (bea, "B-815")):
        identifier = {"system": "urn:oid:1.2.3.4", "value": number}
        (key, *_) = record_number_keys([identifier], ["urn:oid:1.2.3.4"])
        IntakeJournal(database).note_known(KnownPerson(account, key))
    async with town() as here:
        practice = DispensingPoint(here.clinic, SlipStore(database), Report(as_json=True))
        (order,) = await order_for(here, "Ines Moreau")
        for identifiers, expected_account in (
            (("urn:oid:1.2.3.4|A-4711",), ines),
            (("https://insurer.example/member|77", "urn:oid:1.2.3.4|B-815"), bea),
            (("urn:oid:1.2.3.4|A-4711", "urn:oid:1.2.3.4|B-815"), None),
            (("urn:oid:1.2.3.5|A-4711",), None),
            (("Patient|A-4711", "|A-4711"), None),
        ):
            numbered_order = order._replace(prescription=replace(order.prescription, patient=identifiers))
            (linked_order,) = await issuing.with_accounts(practice, [numbered_order], None, None)
            assert account_of(linked_order.prescription.patient) == expected_account, identifiers


async def test_an_upgrade_gives_a_slip_to_the_patient_of_its_draft(database):
    async with town() as here:
        status, store, account = await here.issue(), SlipStore(database), b"a" * 16
        await DispensingPoint(here.clinic, store, Report(as_json=True)).save(status)
    other_name = await store.save_summary(slips.new())
    draft = Draft(
        id="1", code=status.slip.view.code, text=status.text, state="issued", patient=account, until_ms=1
    )
    with database.write() as transaction:
        drafts.put(transaction, draft)
        drafts.put(transaction, replace(draft, id="2", code=slips.new().code))
        transaction.execute(STORES.update().where(STORES.c.name == SCHEMA.name).values(version=2))
        for new_table in (DELIVERIES, ORDERS):  # The released version has neither table.
            new_table.drop(transaction.connection)
    versions.upgrade(database, SCHEMA)
    assert await store.last_summary(status.slip) is not None
    database.erase(account, [SCHEMA])
    assert [name for name, _ in await store.all_slips()] == [other_name]
    with database.read() as transaction:
        tables = (SLIPS, PREFIXES, DELIVERIES, ORDERS)
        assert [len(transaction.execute(table.select()).all()) for table in tables] == [1, 1, 0, 0]


async def test_strict_mode_issues_only_with_a_drug_table_and_an_account(database):
    async with town() as here:
        practice = DispensingPoint(here.clinic, SlipStore(database), Report(as_json=True))
        (unowned,) = await order_for(here, "Ines Moreau")
        (owned,) = await issuing.with_accounts(practice, [unowned], here.care.patient.identity, None)
    await require_issuable(database, unowned.prescription)
    in_strict_mode(database)
    with pytest.raises(Refused, match=r"prescription\.no_drug_table"):
        await require_issuable(database, owned.prescription)
    await load_table(database, DrugTable("drugs", (Drug("rxnorm", "1", "Dolutegravir", ("dolutegravir",)),)))
    with pytest.raises(Refused, match=r"policy\.no_owner"):
        await require_issuable(database, unowned.prescription)
    await require_issuable(database, owned.prescription)
