"""Choices from systems, spreadsheets and commands become forms, and existing charts become registrations."""

from contextlib import nullcontext
from datetime import UTC
from functools import partial
from unittest import mock

import pytest
from msgspec.structs import replace

from consilium.appkit.cli.output import ExitStatus
from consilium.appkit.cli.signing import SecondSignature, Signer
from consilium.cli.context.nodes import Target
from consilium.cli.sharing import choices, import_command, index_command
from consilium.client.operations.consent import sharing
from consilium.client.operations.network.history import consents_of
from consilium.config.sections.gateway import Hl7Sender
from consilium.database.exchange import completeness, forms, registrations, work
from consilium.database.exchange.schema import REGISTRATIONS
from consilium.database.jobs import failed_items, status_reports
from consilium.database.jobs.failed_items import JobItem
from consilium.formats import dates
from consilium.gateway.protocols.mllp.frames import Frame
from consilium.gateway.protocols.mllp.handler import MessageHandler
from consilium.gateway.protocols.mllp.message_store import ActiveRecordStore
from consilium.gateway.protocols.mllp.record_ids import RecordIds
from consilium.ingest.choice_sheet import read_sheet
from consilium.ingest.consent.choices import stated_choice
from consilium.ingest.matching import exchange_backfill
from consilium.ingest.matching.exchange_backfill import load_registration, queue_registration
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.readers.hl7v2.profiles import SenderProfiles
from consilium.ingest.review.store import ReviewQueue
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms
from consilium.testkit.memory.network import network
from tests.unit.gateway.protocols.writes.desk import desk_at
from tests.unit.ingest.queue.pipeline_fixtures import database_setting as database_setting, opened as opened
from tests.unit.ingest.sources import NORA, Sources, hl7

pytestmark = [pytest.mark.integration, pytest.mark.extended]

TERMS = "http://terminology.hl7.org/CodeSystem/"
DENY = {"type": "deny"}
PERMIT = {"type": "permit", "purpose": [{"system": TERMS + "v3-ActReason", "code": "TREAT"}]}
SYSTEM = "urn:oid:1.2.3.4"
NO_SECOND = SecondSignature(None, None)


def consent(provision, patient_id="p100", **fields):
    return {
        "resourceType": "Consent",
        "id": "choice",
        "status": "active",
        "scope": {"coding": [{"system": TERMS + "consentscope", "code": "patient-privacy"}]},
        "category": [{"text": "Sharing"}],
        "patient": {"reference": f"Patient/{patient_id}"},
        "policyRule": {"coding": [{"system": TERMS + "v3-ActCode", "code": "OPTIN"}]},
        "provision": provision,
        **fields,
    }


class Ward(Sources):
    async def decision(self):
        choice = await sharing.choice_of(self.session, self.account())
        return choice and choice.decision

    def forms(self):
        with self.database.read() as transaction:
            return forms.of_account(transaction, self.account())

    def has_complete_index(self, after_ms=0, *, has_gateway=True):
        now_ms = self.session.clock_ms + after_ms
        report = {
            "holder": "1",
            "process": "gateway",
            "reported_ms": wall_ms() if has_gateway else 0,
            "jobs": "[]",
        }
        for store in (failed_items, status_reports):
            self.database.prepare(store.SCHEMA)
        with self.database.write() as transaction:
            transaction.upsert(status_reports.REPORTS, report)
            return completeness.is_complete(transaction, now_ms)

    async def let_time_pass(self):
        """Commit a block, because a refusal wins over an agreement of the same time."""
        await sharing.choose(self.session, self.hospital.care.petra.identity, "refused")

    async def post(self, provision, status, **fields):
        await self.desk.send("POST", "Consent", consent(provision, self.desk.who, **fields), status)

    async def run(self, command, *args, **kwargs):
        node = Target("", config=self.database.config)
        return await command.__wrapped__(self.session, *args, chosen=node, **kwargs)


@pytest.fixture(autouse=True)
def network_with_other_members(monkeypatch):
    monkeypatch.setattr("tests.unit.ingest.queue.pipeline_fixtures.empty_network", network)


@pytest.fixture
async def ward(opened, monkeypatch):
    async with opened() as hospital:
        ward, care = Ward(hospital), hospital.care
        monkeypatch.setattr(Target, "institution", lambda _: care.north.wallet)
        await sharing.propose(care.north, "opt-in", [care.north.identity, care.south.identity])
        await ward.connector(NORA)
        await ward.drain()
        async with desk_at(care, hospital.database, hospital.road, ward.account()) as ward.desk:
            yield ward


@pytest.fixture
def report():
    return mock.Mock(progress=lambda _: nullcontext(lambda done_count, total: None))


@pytest.mark.parametrize(
    "provision",
    [
        PERMIT | {"period": {"end": "2030-01-01"}},
        PERMIT | {"securityLabel": [{"system": "urn:consilium:record-class", "code": "all"}]},
        PERMIT | {"provision": [DENY]},
        {"type": "permit"},
        DENY | {"actor": [{"reference": {"reference": "Organization/7"}}]},
        DENY | {"period": {"start": "2090-01-01"}},
    ],
)
def test_a_consent_that_says_more_than_a_choice_is_none(provision):
    assert stated_choice(consent(provision), 1_800_000_000_000) is None


async def test_a_lasting_permit_for_everybodys_treatment_of_general_records_is_an_agreement(ward):
    label = {"system": "urn:consilium:record-class", "code": "general"}
    await ward.post(PERMIT | {"period": {"end": "2099-12-31"}, "securityLabel": [label]}, 201)
    assert await ward.decision() == "agreed"
    assert await consents_of(ward.session.rpc, ward.account()) == []


async def test_only_a_newer_dated_agreement_lifts_a_posted_refusal(ward):
    await ward.post(DENY, 201, dateTime="2020-03-01")
    assert await ward.decision() == "refused"
    assert not [line for line in await consents_of(ward.session.rpc, ward.account()) if line.effect == "deny"]
    await ward.post(PERMIT, 422)
    await ward.post(PERMIT, 422, dateTime="2020-03-01")
    await ward.post(PERMIT, 201, dateTime="2020-03-02")
    assert await ward.decision() == "agreed"


async def test_a_repeated_flag_makes_one_form_and_does_not_override_a_signed_agreement(ward):
    await ward.post(DENY, 201)
    await ward.post(DENY, 201, id="again")
    await ward.drain()
    assert len(ward.forms()) == 1
    await ward.let_time_pass()
    await ward.run(choices.agree, NO_SECOND, ward.account())
    for number in range(2):
        await ward.connector(consent(DENY, id=f"flag-{number}"))
        await ward.drain()
    assert await ward.decision() == "agreed"
    assert len(ReviewQueue(ward.database).page()) == 1


async def test_a_message_agrees_with_the_date_of_its_decision(ward):
    senders = SenderProfiles([Hl7Sender(opt_in_when=["CON-11=A"])])
    record_ids, store = RecordIds(ward.session.wallet.root), ActiveRecordStore(ward.database)
    handler = MessageHandler(
        ward.hospital.road, record_ids, store, lambda: ward.session.clock_ms, print, senders
    )
    message = hl7("ADT^A08", 1, f"PV1|1|I{'|' * 17}V1", "CON|1|001|F1|||||||W|A|20200101|20200102")
    assert b"MSA|AA|" in await handler.answer(Frame(message.encode()))
    await ward.drain()
    (form,) = ward.forms()
    assert (form.decision, form.state, str(dates.day_of(form.chosen_ms))) == (
        "agreed",
        "recorded",
        "2020-01-02",
    )


async def test_the_commands_record_and_show_a_choice(ward):
    await ward.run(choices.refuse, ward.account(), keep_permits=True)
    assert await ward.decision() == "refused"
    await ward.let_time_pass()
    await ward.run(
        choices.agree, SecondSignature(Signer(ward.hospital.care.south.wallet), None), ward.account()
    )
    assert [form.state for form in ward.forms()] == ["recorded", "recorded"]
    shown = (await ward.run(choices.show, ward.account())).value
    assert (shown["decision"], shown["providers"][0]["answer"]) == ("agreed", "not searched")


async def test_a_spreadsheet_is_imported_once_and_only_if_every_row_is_good(ward, report, tmp_path):
    path = tmp_path / "choices.csv"
    rows = "MRN;Decision;Date\nA-100-77;Opt-out;1.3.2020\nA-100-77;agreed;2019-01-01 08:30\n"
    bad_rows = "B-9;agreed;2020-01-01\nA-100-77;yes;2020-01-01\nA-100-77;agreed;03/01/2020\n"
    path.write_text(rows + bad_rows, "utf-8-sig")
    sheet = read_sheet(path.read_bytes(), ward.journal, [SYSTEM], UTC, ward.session.clock_ms, "")
    assert [problem[:6] for problem in sheet.problems] == ["line 4", "line 5", "line 6"]
    with pytest.raises(Refused, match="3 bad rows"):
        await ward.run(import_command.import_, report, path, SYSTEM)
    path.write_text(rows, "utf-16")
    await ward.run(import_command.import_, report, path, SYSTEM, dry_run=True)
    assert not ward.forms()
    for _ in range(2):
        await ward.run(import_command.import_, report, path, SYSTEM)
    assert [(form.decision, form.state) for form in ward.forms()] == [
        ("agreed", "refused"),
        ("refused", "pending"),
    ]


@pytest.mark.parametrize("is_sensitive", [False, True])
async def test_indexing_rebuilds_the_registration_that_a_live_import_makes(ward, report, is_sensitive):
    visit = {
        "resourceType": "Encounter",
        "id": "stay",
        "status": "in-progress",
        "class": {"system": TERMS + "v3-ActCode", "code": "IMP"},
        "subject": {"reference": "Patient/p100"},
    }
    if is_sensitive:
        visit["meta"] = {"security": [{"system": TERMS + "v3-Confidentiality", "code": "R"}]}
    await ward.connector(visit)
    await ward.drain()
    with ward.database.write() as transaction:
        live = registrations.find(transaction, ward.account())
        transaction.execute(REGISTRATIONS.delete())
    await ward.run(index_command.index, report)
    with ward.database.read() as transaction:
        loaded = registrations.find(transaction, ward.account())
    assert (loaded.sources, loaded.is_hidden, loaded.is_loaded) == (live.sources, is_sensitive, True)
    assert await load_registration(ward.session, ward.journal, ward.account()) == loaded


@pytest.mark.parametrize(
    "raw",
    [
        b"record number,decision,date\nA-100-77,refused,2020-03-01",
        b"\xef\xbb\xbfRecord Number;Decision;Date\r\nA-100-77;Refused;01.03.2020\r\n;;\r\n\r\n",
        b"sep=;\r\nMRN;Choice;Signed\r\n A-100-77 ; opt out ; 2020-03-01 \r\n",
        b'Date\tName\tDecision\tMRN\r2020-03-01 00:00:00\t"Lind, Nora"\tdeny\tA-100-77\r',
        "MRN;Decision;Date;Reference\r\nA-100-77;refused;1.3.2020;Ordner M\u00fcller\r\n".encode("cp1252"),
        b"MRN,Decision,Date,Reference\nA-100-77,refused,2020-03-01\nA-100-77,refused,2020-03-01,\n",
    ],
    ids=["plain", "Excel", "separator line", "tabs", "Windows-1252", "short and repeated rows"],
)
async def test_the_usual_forms_of_a_spreadsheet_give_the_same_choice(ward, raw):
    sheet = read_sheet(raw, ward.journal, [SYSTEM], UTC, ward.session.clock_ms, "")
    assert sheet.problems == []
    assert [(form.account, form.decision, form.chosen_ms) for form in sheet.forms] == [
        (ward.account(), "refused", 1_583_020_800_000)
    ]


async def test_a_file_that_is_no_list_of_choices_is_refused(ward, report, tmp_path):
    path = tmp_path / "choices.csv"
    for raw, system in [
        (b"", SYSTEM),
        (b"PK\x03\x04\x14\x00\x06\x00\x08\x00", SYSTEM),
        (b"A-100-77;refused;2020-03-01\n", SYSTEM),
        (b"MRN;Decision;Date\nA-100-77;refused;2999-03-01\n", SYSTEM),
        (b"MRN;Decision;Date\nA-100-77;refused;2020-03-01\n", "urn:oid:9.9"),
        (b"MRN;Decision;Date\nA-100-77;refused;2020-03-01\n", ""),
    ]:
        path.write_bytes(raw)
        with pytest.raises(Refused, match=r"cli\.bad_value"):
            await ward.run(import_command.import_, report, path, system)
    assert not ward.forms()


async def test_indexing_changes_nothing_in_a_dry_run_and_continues_after_an_outage(ward, report):
    for number in range(2):
        identifier = NORA["identifier"][0] | {"value": f"B-200-{number}"}
        await ward.connector(NORA | {"id": f"other-{number}", "identifier": [identifier]})
    await ward.drain()
    with ward.database.write() as transaction:
        transaction.execute(REGISTRATIONS.delete())
    counts = (await ward.run(index_command.index, report, dry_run=True)).value
    assert (counts["queued"], counts["waiting"]) == (3, 0)

    async def fail_for_nora(session, journal, account):
        if account == ward.account():
            raise Refused("rpc.timeout")
        await queue_registration(session, journal, account)

    with (
        mock.patch.object(exchange_backfill, "queue_registration", fail_for_nora),
        pytest.raises(Refused, match=r"rpc\.timeout"),
    ):
        await ward.run(index_command.index, report)
    assert (await ward.run(index_command.index, report, dry_run=True)).value["waiting"] == 2
    assert (await ward.run(index_command.index, report)).value["waiting"] == 3
    report.note.assert_called_with(
        "No gateway is running. Start one, and it indexes the waiting registrations."
    )


@pytest.mark.parametrize("code", ["records.unknown_compartment", "vault.repairing"])
async def test_the_index_is_incomplete_until_every_account_has_been_queued(ward, report, code):
    await ward.run(index_command.index, report)
    with ward.database.write() as transaction:
        transaction.execute(REGISTRATIONS.delete())
    with mock.patch.object(exchange_backfill, "queue_registration", side_effect=Refused(code)):
        if code == "vault.repairing":
            with pytest.raises(Refused, match=r"vault\.repairing"):
                await ward.run(index_command.index, report)
        else:
            answer = await ward.run(index_command.index, report)
            assert (answer.status, answer.value["failed"]) == (ExitStatus.REFUSED, 1)
    assert not ward.has_complete_index()
    assert (await ward.run(index_command.index, report)).status == ExitStatus.OK
    assert ward.has_complete_index()


async def test_the_index_is_incomplete_while_no_gateway_manages_to_index_a_waiting_account(ward, report):
    await ward.run(index_command.index, report)
    item = JobItem(work.JOB, b"item", ward.database.patient_ref(ward.account()), b"", None, False)
    assert (ward.has_complete_index(), ward.has_complete_index(has_gateway=False)) == (True, False)
    with ward.database.write() as transaction:
        failed_items.record(transaction, item, Refused("rpc.timeout"), ward.session.clock_ms)
    assert ward.has_complete_index()
    assert not ward.has_complete_index(after_ms=2 * completeness.FAILING_MS_MAX)
    with ward.database.write() as transaction:
        registrations.change(transaction, ward.account(), partial(replace, outcome="indexed"))
    assert ward.has_complete_index(after_ms=2 * completeness.FAILING_MS_MAX, has_gateway=False)


async def test_indexing_reads_a_chart_for_which_an_early_release_stored_no_fingerprints(ward, report):
    with ward.database.write() as transaction:
        live = registrations.find(transaction, ward.account())
        transaction.execute(REGISTRATIONS.delete())
    with mock.patch.object(IntakeJournal, "recorded", return_value=[]):
        await ward.run(index_command.index, report)
    with ward.database.read() as transaction:
        assert registrations.find(transaction, ward.account()).demographics == live.demographics
