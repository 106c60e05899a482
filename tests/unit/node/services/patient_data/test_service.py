"""The disclosure log, and the answers that a patient gets through the applications' hooks."""

from datetime import date
from types import SimpleNamespace

import msgspec
import pytest

from consilium.appkit import plugins
from consilium.applications.accounts.database.tables import put_notes
from consilium.applications.prescription.model import slip as slips
from consilium.applications.prescription.tests import slip_store_fixtures as prescription
from consilium.applications.questions.database.tables import AnswerTables
from consilium.applications.recovery import database as invitations
from consilium.applications.trials.database.tables import LogTables
from consilium.applications.trials.database.values import SavedInvitation
from consilium.client.crypto import boxes
from consilium.client.crypto.obligations import MAGIC
from consilium.client.rpc.disclosure_log import (
    DataItem,
    Disclosure,
    ProvedDisclosure,
    ResearchUse,
    RetainedData,
    StaffRead,
    data_request_digest,
    log_request_digest,
)
from consilium.contracts.access.consent import CONSENTS, Consent, Provision
from consilium.contracts.access.disclosures import CONSULTATION_WINDOW_MS, ConsultAccounting
from consilium.contracts.erasure.retention_rules import DeclareRetention
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.database import staff_reads
from consilium.ledger.codec import encode
from consilium.ledger.errors import Refused
from consilium.node.custody.local_reads.service import LocalReadService
from consilium.node.services.patient_data import service
from consilium.node.services.patient_data.service import PatientDataService, Signed
from consilium.storage.kv import MemoryKV
from consilium.testkit.contracts import DAN, NORTH, PAUL, PETRA, SOUTH, WEST, ContractHarness, some
from tests.unit.contracts import care
from tests.unit.contracts.golden_erasure_cases import erasing
from tests.unit.node.custody.local_reads.committer_fixtures import Hospital, with_rules

CHAIN = bytes(32)


def sale(number):
    return Disclosure("datasets", bytes([number]), NORTH.id, "HRESCH")


class Node(Hospital):
    def __init__(self, database):
        self.database, self.vault = database, {}
        super().__init__(with_rules(ContractHarness().populate()))
        for schema in plugins.schemas():
            database.prepare(schema)

    def start(self):
        super().start()

        def clock():
            return self.clock_ms

        clock.apart_ms = lambda said_ms: abs(said_ms - self.clock_ms)
        shared = {"chain_id": CHAIN, "state": lambda: self.world.state, "clock": clock}
        wallet = SimpleNamespace(identity=SOUTH.id, signing=SOUTH.key)
        reads = LocalReadService(log=self.log, wallet=wallet, vault=None, **shared)
        self.service = PatientDataService(
            reads=reads, database=lambda: self.database, envelope=self.vault.get, **shared
        )

    def disclose(self, disclosure, patients, signer=SOUTH):
        signature = signer.key.sign(log_request_digest(CHAIN, disclosure, patients, self.clock_ms))
        return self.service.log(disclosure, patients, Signed(signer.key.public, self.clock_ms, signature))

    reply_lengths = ()

    def ask(self, part, patient=PETRA, signer=None, selector=None):
        key, signer, found, more = boxes.new_box_key(), signer or patient, [], True
        named = {"patient": patient.id, "part": part, "asked_ms": self.clock_ms, "ephemeral": key.public}
        signature = signer.key.sign(data_request_digest(chain_id=CHAIN, institution=SOUTH.id, **named))
        while more:
            signed = Signed(signer.key.public, self.clock_ms, signature)
            page = self.service.page(patient.id, part, len(found), key.public, signed, selector)
            self.reply_lengths = (*self.reply_lengths, len(page.sealed))
            kinds = {"data": DataItem, "research": ResearchUse, "reads": StaffRead, "retained": RetainedData}
            kind = kinds.get(part, ProvedDisclosure)
            codec = msgspec.msgpack if kind is ProvedDisclosure else msgspec.json
            items = msgspec.msgpack.decode(boxes.open_sealed(key, page.sealed), type=list[bytes])
            found += [codec.decode(one, type=kind) for one in items]
            more = page.more
        return found


@pytest.fixture
def node(database):
    return Node(database)


def test_disclosures_are_numbered_for_each_patient_and_share_the_log_of_reads(node, monkeypatch):
    monkeypatch.setattr(service, "DISCLOSURES_PER_PAGE_MAX", 2)
    assert node.disclose(sale(1), [PAUL.id]) == 1
    node.read()
    assert [node.disclose(sale(number), [PETRA.id, PAUL.id]) for number in (1, 2, 2, 3)] == [1, 2, 0, 2]
    node.start()
    node.log.check(lambda sequence: False)
    assert (node.log.damage, node.log.count) == ("", 7)
    found = node.ask("disclosures")
    assert [(one.entry.number, one.disclosure) for one in found] == [(one, sale(one)) for one in (1, 2, 3)]
    assert all(one.logged.entry.entry == one.entry.digest for one in found)
    assert not any(PAUL.id in value or NORTH.id in value for _, value in node.store.iterate(b""))


def test_a_disclosure_is_still_listed_after_its_signed_log_entry_is_lost(node):
    node.disclose(sale(1), [PETRA.id])
    node.store = MemoryKV()
    node.start()
    node.disclose(sale(2), [PETRA.id])
    assert [(one.disclosure, one.logged is None) for one in node.ask("disclosures")] == [
        (sale(1), True),
        (sale(2), False),
    ]


def test_only_the_institution_may_log_and_only_the_patient_may_read(node):
    with pytest.raises(Refused, match=r"identity\."):
        node.disclose(sale(1), [PETRA.id], signer=NORTH)
    for signer in (PAUL, SOUTH):
        with pytest.raises(Refused, match=r"identity\."):
            node.ask("data", signer=signer)
    assert node.ask("disclosures") == []


def consult(node, reader, credential=None):
    transaction = node.world.sign(reader, ConsultAccounting(PETRA.id, credential))
    node.world.block([transaction])
    node.clock_ms = node.world.time_ms
    return transaction.id


def test_an_auditor_and_a_guardian_see_research_uses_without_the_full_disclosure(node):
    used_ms = node.clock_ms
    node.disclose(sale(1), [PETRA.id])
    node.disclose(Disclosure("claims", b"claim", NORTH.id, "HPAYMT"), [PETRA.id])
    care.with_guardians(node.world, PAUL)
    node.world.ok(WEST, care.licensing(node.world, DAN, "audit", "auditor"))
    by_auditor, by_guardian = consult(node, DAN, some("credential/audit")), consult(node, PAUL)
    assert node.ask("research", signer=DAN, selector=by_auditor) == [ResearchUse(used_ms, NORTH.id.hex())]
    day_ms = used_ms // DAY_MS * DAY_MS
    assert node.ask("research", signer=PAUL, selector=by_guardian) == [ResearchUse(day_ms, None)]
    with pytest.raises(Refused, match=r"identity\."):
        node.ask("disclosures", signer=PAUL, selector=by_guardian)


def test_a_guardian_sees_only_the_staff_reads_of_general_records(node):
    general = StaffRead(1, DAN.id.hex(), "clinician", "Clinician", "TREAT", "chart", is_general=True)
    others = [
        msgspec.structs.replace(general, source=name, is_general=False) for name in ("chart", "messages")
    ]
    with_reason = msgspec.structs.replace(general, reason="HIV follow-up")
    staff_reads.add(node.database, [(PETRA.id, read) for read in (with_reason, *others)])
    denied = consult(node, PAUL)
    care.with_guardians(node.world, PAUL)
    assert set(node.ask("reads")) == {with_reason, *others}
    assert node.ask("reads", signer=PAUL, selector=consult(node, PAUL)) == [general]
    for selector, code in ((None, r"identity\."), (denied, r"accounting\.denied")):
        with pytest.raises(Refused, match=code):
            node.ask("reads", signer=PAUL, selector=selector)


def test_only_an_erased_patient_learns_what_the_rules_have_kept(node):
    def kept(patient, signer=None):
        return {entry.application: entry.has_data for entry in node.ask("retained", patient, signer)}

    applications = ("accounts", "claims", "devices", "messages", "records", "trials", "vaccination")
    for application in applications:
        node.world.ok(SOUTH, DeclareRetention(application, "legal-obligation", DAY_MS))
    node.world.ok(NORTH, DeclareRetention("questions", "legal-obligation", DAY_MS))
    with node.database.write() as transaction:
        put_notes(transaction, {b"payment": "Petra's invoice"}, PETRA.id)
    care.with_guardians(node.world, PAUL)
    with pytest.raises(Refused, match=r"erasure\.unknown"):
        kept(PETRA)
    for number, patient in enumerate((PETRA, PAUL)):
        node.world.ok(patient, erasing(str(number), patient=patient))
    nothing = dict.fromkeys(applications, False)
    assert kept(PETRA) == {**nothing, "accounts": True}
    assert kept(PAUL) == nothing
    assert len(set(node.reply_lengths)) == 1, "a relaying node must not learn the answer from its length"
    for other_signer in (PAUL, DAN, NORTH, SOUTH):
        with pytest.raises(Refused, match=r"identity\."):
            kept(PETRA, other_signer)


def test_research_uses_need_the_readers_own_current_consultation_for_that_patient(node):
    denied = consult(node, PAUL)
    care.with_guardians(node.world, PAUL)
    allowed = consult(node, PAUL)

    def code(patient, signer, selector):
        with pytest.raises(Refused) as refused:
            node.ask("research", patient, signer, selector)
        return refused.value.code

    assert code(PETRA, PAUL, None) == code(PETRA, PAUL, bytes(32)) == "accounting.unknown"
    for request in ((PETRA, PAUL, denied), (PETRA, DAN, allowed), (PAUL, PAUL, allowed)):
        assert code(*request) == "accounting.denied"
    node.clock_ms += CONSULTATION_WINDOW_MS
    assert code(PETRA, PAUL, allowed) == "access.window_closed"


def test_a_patients_data_includes_their_invitation_to_join_but_not_its_token(node):
    node.database.prepare(invitations.SCHEMA)
    with node.database.write() as transaction:
        invitation = invitations.Invitation(PETRA.id, "Petra", date(1980, 5, 17), 2**53, False, 0)
        invitations.put(transaction, "secret-token", invitation)
    (item,) = node.ask("data")
    assert (item.value["name"], item.value["born"]) == ("Petra", "1980-05-17")
    assert "secret-token" not in str(item)
    assert node.ask("data", PAUL) == []


def test_privacy_hooks_return_only_the_patients_data_and_omit_the_prescription_token(node, monkeypatch):
    monkeypatch.setattr(service, "PAGE_BYTES", 1)
    slip = slips.new()
    with node.database.write() as transaction:
        seen = msgspec.structs.replace(prescription.CLAIMED, pharmacy=NORTH.id.hex())
        prescription.SlipTables(transaction).put(
            slip, prescription.SavedSlip(code=slip.code, seen=seen), PETRA.id
        )
        AnswerTables(transaction).save_used_values(
            b"\x01", {PETRA.id: {"weight": 70}, PAUL.id: {"weight": 80}}
        )
        LogTables(transaction, b"log").add_invitation(
            SavedInvitation(b"\x02", b"\x03", b"sealed", [PETRA.id])
        )
    medication, values, invitation = node.ask("data")
    assert medication.value["medicine"] == "Methadone"
    assert slip.code not in str(medication)
    assert values == DataItem("questions", "values", {"table": "01", "values": {"weight": 70}})
    assert invitation == DataItem("trials", "invitations", {"invitation": "02", "call": "03"})
    assert [one.value["values"] for one in node.ask("data", PAUL)] == [{"weight": 80}]
    (shown,) = node.ask("disclosures")
    assert (shown.disclosure.application, shown.disclosure.recipient, shown.entry) == (
        "prescription",
        NORTH.id,
        None,
    )


def test_a_patient_gets_only_the_encrypted_conditions_of_their_own_consent(node):
    consent_id, digest = bytes(16), bytes(32)
    rule = Provision(0, "deny", None, None, None, 0, 1, True)
    held = Consent(PETRA.id, [rule], digest, None, False, PETRA.id, 0, None, 0, None)
    node.service._state = lambda: {CONSENTS.key(consent_id): encode(held)}

    def fetched(patient):
        key = boxes.new_box_key()
        named = {
            "patient": patient.id,
            "part": "conditions",
            "asked_ms": node.clock_ms,
            "ephemeral": key.public,
        }
        signature = patient.key.sign(data_request_digest(chain_id=CHAIN, institution=SOUTH.id, **named))
        signed = Signed(patient.key.public, node.clock_ms, signature)
        page = node.service.page(patient.id, "conditions", 0, key.public, signed, consent_id)
        return msgspec.msgpack.decode(boxes.open_sealed(key, page.sealed))

    node.vault[digest] = MAGIC + b"conditions"
    assert (fetched(PETRA), fetched(PAUL)) == ([node.vault[digest]], [])
    node.vault[digest] = b"the envelope of a record"
    assert fetched(PETRA) == []
