"""An export verifies offline, and every change is reported, even if its forger repairs the manifests."""

import base64
import json
import shutil
import tracemalloc
import zipfile
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest

from consilium import sdk
from consilium.cli.records import import_report
from consilium.client.content_ids import CONTENT_URN, new_content_id
from consilium.client.crypto import stream
from consilium.client.crypto.envelope import HeaderFields
from consilium.client.documents import bag, export_format as layout
from consilium.client.documents.package_files import ANY_RATIO_BYTES_MAX, Folder
from consilium.client.operations.charts import erasure, export
from consilium.client.operations.charts.export_verification import is_export, verify
from consilium.client.operations.consent import consent, preferences, representation
from consilium.client.operations.records import corrections, records, writing
from consilium.client.operations.records.records import Payload
from consilium.client.wallet import Wallet
from consilium.contracts.kernel.calendar import DAY_MS, is_quarter_day
from consilium.contracts.kernel.classes import HIV
from consilium.ingest.readers.patient_export import lost_restrictions, not_imported
from consilium.ledger.errors import Refused
from consilium.ledger.genesis import Genesis
from consilium.node.membership.genesis import ceremony
from consilium.testkit.memory import rpc
from consilium.testkit.memory.chain import ChainHarness
from consilium.testkit.memory.network import code_of, later, network, staff
from tests.unit.client.operations.charts.export_verification_fixtures import (
    HEADER,
    continue_chain,
    observation,
)


async def write(care, patient, *contents):
    written = await records.import_records(care.north, patient, [Payload(raw, HEADER) for raw in contents])
    await care.tick()
    return written.records


@dataclass
class Package:
    """An export, with the means of a forger who has the patient's key."""

    folder: Path
    genesis: Genesis
    wallet: Wallet

    def load(self, name):
        return json.loads((self.folder / name).read_bytes())

    def edit(self, name, change):
        value = self.load(name)
        change(value)
        (self.folder / name).write_text(json.dumps(value))

    def file(self, record):
        return self.folder / f"data/records/{record.hex()}.json"

    def drop(self, record):
        self.file(record).unlink()
        kept = [one for one in self.load(layout.INDEX_FILE)["records"] if one["record"] != record.hex()]
        self.edit(layout.INDEX_FILE, lambda index: index.update(records=kept))

    def repair(self, signer=None):
        """Rewrite the manifests, and with `signer` also the signature."""
        signature = (self.folder / layout.SIGNATURE_FILE).read_bytes()
        for path in self.folder.glob("*.*"):
            path.unlink()
        digests = bag.digests_of(Folder(self.folder))
        if signer is not None:
            signed = signer.signing.sign(layout.manifest_digest(self.genesis.chain_id, digests))
            signature = msgspec.json.encode(layout.Signature(signer.signing.public, signed))
        bag.finish(self.folder, digests, {layout.SIGNATURE_FILE: signature})

    def faults(self):
        with pytest.raises(Refused, match=r"export\.invalid") as refused:
            verify(self.folder, self.genesis)
        return refused.value.detail


@pytest.fixture
async def care(monkeypatch):
    # The node of this network has no institution's database, and says so if it is asked.
    monkeypatch.setattr(rpc, "GENERIC_METHODS", {*rpc.GENERIC_METHODS, "patients.data", "readings.lines"})
    async with network() as made:
        await writing.invite(made.patient, made.north.identity)
        yield made


@pytest.fixture
async def chart(care):
    return await write(care, care.petra.identity, observation(b"1.50"), observation(b"2.0"), b'1},{"a":')


async def exported(care, folder, wallet=None):
    await export.create(care.session(wallet or care.petra), folder)
    return Package(folder, care.harness.genesis, wallet or care.petra)


@pytest.fixture
async def package(care, chart, tmp_path):
    return await exported(care, tmp_path / "petra")


def test_an_export_contains_the_original_bytes_and_verifies(package, chart, care):
    index = verify(package.folder, package.genesis)
    assert (index.patient, index.omissions) == (care.petra.identity.hex(), [])
    assert {(one.author, one.status) for one in index.records} == {(care.north.identity.hex(), "current")}
    assert package.file(chart[0]).read_bytes() == observation(b"1.50")
    bundle = (package.folder / f"data/fhir/{care.north.identity.hex()}.json").read_bytes()
    assert observation(b"1.50") in bundle
    assert [one.get("fullUrl") for one in json.loads(bundle)["entry"]] == ["urn:uuid:1", None]
    page = (package.folder / layout.PAGE_FILE).read_text()
    assert "<script>" not in page
    assert "<dd>1.50</dd>" in page
    assert package.folder.stat().st_mode & 0o077 == 0
    assert [path.name for path in package.folder.parent.iterdir()] == ["petra"]


def test_a_changed_byte_in_any_file_is_reported(package):
    for name in bag.digests_of(Folder(package.folder)):
        path = package.folder / name
        raw = path.read_bytes()
        path.write_bytes(bytes([raw[0] ^ 1]) + raw[1:])
        assert name in package.faults() or name == bag.TAG_MANIFEST_FILE
        path.write_bytes(raw)


@pytest.mark.parametrize(
    ("value", "fault"), [(b"1.51", "the content differs"), (b"1.500", "the length differs")]
)
def test_a_changed_record_is_detected_even_if_the_patient_signs_again(package, chart, value, fault):
    package.file(chart[0]).write_bytes(observation(value))
    package.repair(package.wallet)
    assert f"{chart[0].hex()}.json: {fault}" in package.faults()


@pytest.mark.parametrize(
    ("change", "fault"),
    [
        ({"author": "00" * 16}, "describes it differently"),
        ({"recorded_ms": 1}, "describes it differently"),
        ({"status": "hidden"}, "describes it differently"),
        ({"categories": ["hiv"]}, "describes it differently"),
        ({"file": "../outside.json"}, "../outside.json is missing"),
    ],
)
def test_an_export_whose_index_contradicts_the_record_proofs_fails_verification(package, change, fault):
    package.edit(layout.INDEX_FILE, lambda index: index["records"][0].update(change))
    package.repair(package.wallet)
    assert fault in package.faults()


def test_the_signature_covers_the_files_that_the_ledger_cannot_prove(package):
    (package.folder / layout.APPLICATIONS_FILE).write_text('[{"paid": 100}]')
    package.repair()
    assert "after the patient signed" in package.faults()
    package.repair(Wallet.create("Mallory", "patient"))
    assert "signature.json: a receipt is missing" in package.faults()


def test_a_missing_record_is_reported(package, chart):
    package.drop(chart[2])
    package.repair(package.wallet)
    assert "has 3, and the export lists 2" in package.faults()
    omission = {"part": "record", "subject": chart[2].hex(), "code": layout.ERASED, "reason": ""}
    package.edit(layout.INDEX_FILE, lambda index: index["omissions"].append(omission))
    package.repair(package.wallet)
    assert "listed as erased, but the ledger still has it" in package.faults()


async def test_an_export_that_omits_a_correction_fails_verification(care, chart, tmp_path):
    (newer,) = await write(care, care.petra.identity, observation(b"15.0"))
    await corrections.correct(care.north, {newer: chart[0]})
    await care.tick()
    package = await exported(care, tmp_path / "petra")
    statuses = {one.record: one.status for one in verify(package.folder, package.genesis).records}
    assert (statuses[chart[0].hex()], statuses[newer.hex()]) == ("superseded", "current")
    assert b"1.50" not in (package.folder / f"data/fhir/{care.north.identity.hex()}.json").read_bytes()
    package.drop(newer)
    package.repair(package.wallet)
    assert f"record {newer.hex()} is missing" in package.faults()


async def test_another_patients_record_is_reported_despite_its_valid_evidence(care, chart, tmp_path):
    paul = Wallet.create("Paul", "patient")
    await records.enrol(care.north, "patient", paul)
    paul = await records.open_compartments(care.session(paul), paul, care.north.identity, lambda wallet: None)
    (his,) = await write(care, paul.identity, observation(b"9"))
    hers, other = await exported(care, tmp_path / "petra"), await exported(care, tmp_path / "paul", paul)
    receipts = export._Receipts(care.patient)
    receipts._height = hers.load(layout.INDEX_FILE)["height"]
    await export.CertifiedState(receipts).judge(lambda state: layout.facts_of(state, his))
    shutil.copy(other.file(his), hers.file(his))
    hers.repair(hers.wallet)
    assert "is not one of this patient's exported records" in hers.faults()
    hers.edit(layout.RECEIPTS_FILE, lambda own: own.extend(msgspec.to_builtins([*receipts.by_key.values()])))
    hers.edit(layout.KEYS_FILE, lambda own: own.update(other.load(layout.KEYS_FILE)))
    hers.edit(layout.INDEX_FILE, lambda own: own["records"].extend(other.load(layout.INDEX_FILE)["records"]))
    hers.repair(hers.wallet)
    assert f"record {his.hex()}: it belongs to another patient" in hers.faults()


async def test_erased_and_withheld_records_are_listed(care, chart, tmp_path, monkeypatch):
    await erasure.request(care.patient, "consent-withdrawn", record_ids=[chart[0]])
    await care.tick()

    async def unreachable(*_, **__):
        raise Refused("rpc.unreachable", "the custodian is down")

    with monkeypatch.context() as patch:
        patch.setattr(export.charts.reading, "collect", unreachable)
        package = await exported(care, tmp_path / "petra")
    index = verify(package.folder, package.genesis)
    assert (index.records, index.is_complete) == ([], False)
    codes = [layout.ERASED, "rpc.unreachable", "rpc.unreachable"]
    assert [(bytes.fromhex(one.subject), one.code) for one in index.omissions] == [
        *zip(chart, codes, strict=True)
    ]
    assert "This export is incomplete" in (package.folder / layout.PAGE_FILE).read_text()
    again = await exported(care, tmp_path / "again")
    index = verify(again.folder, again.genesis)
    assert (len(index.records), [one.code for one in index.omissions]) == (2, [layout.ERASED])


def test_an_export_from_another_network_or_with_a_symlink_is_rejected(package, tmp_path):
    (package.folder / "data/link").symlink_to(tmp_path)
    assert "is a link" in package.faults()
    (package.folder / "data/link").unlink()
    package.genesis = ChainHarness(2).genesis
    assert "different networks" in package.faults()


@pytest.mark.parametrize("size", [0, 1, stream.CHUNK_BYTES - stream.LENGTH_BYTES, 3 * stream.CHUNK_BYTES])
def test_a_stream_is_rebuilt_from_its_plaintext(size):
    key, payload = bytes(range(32)), b"x" * size
    sealed = list(stream.seal_stream(key, b"bound", size, [payload]))
    assert list(stream.rebuild_stream(key, b"bound", size, [payload], sealed[0])) == sealed


async def test_only_the_newest_version_of_a_continued_chain_is_current(care, tmp_path):
    newest = await continue_chain(care.north, care.petra.identity)
    await care.tick()
    package = await exported(care, tmp_path / "petra")
    index = verify(package.folder, package.genesis)
    assert [one.record for one in index.records if one.status == "current"] == [newest.hex()]


def zipped(package, base="petra"):
    """Compress the package, either in its folder or (with ".") at the top of the archive."""
    root = package.folder if base == "." else package.folder.parent
    return Path(shutil.make_archive(package.folder.parent / "copy", "zip", root, base))


@pytest.mark.parametrize("base", ["petra", "."])
def test_an_archive_verifies_like_its_folder_despite_desktop_files(package, base):
    index = verify(package.folder, package.genesis)
    for name in (".DS_Store", "data/.DS_Store", "data/records/Thumbs.db", "data/._index.html"):
        (package.folder / name).write_bytes(b"metadata")
    archive = zipped(package, base)
    with zipfile.ZipFile(archive, "a") as file:
        file.writestr("__MACOSX/petra/._bagit.txt", b"metadata")
    assert is_export(archive)
    assert verify(archive, package.genesis) == verify(package.folder, package.genesis) == index


@pytest.mark.filterwarnings("ignore:Duplicate name")
@pytest.mark.parametrize(
    ("name", "size", "fault"),
    [
        ("petra/data/index.html", 1, "have the same name"),
        ("petra/../outside", 1, "'../outside' is in no manifest"),
        ("beside.exe", 1, "is not an export"),
        ("petra/data/zeros", ANY_RATIO_BYTES_MAX, "expands too much"),
    ],
)
def test_an_archive_with_an_added_file_is_rejected(package, name, size, fault):
    package.folder = zipped(package)
    with zipfile.ZipFile(package.folder, "a", zipfile.ZIP_DEFLATED) as file:
        file.writestr(name, bytes(size))
    assert fault in package.faults()


def test_a_damaged_archive_is_rejected(package):
    package.folder = zipped(package)
    raw = package.folder.read_bytes()
    start = raw.index(b"receipts.json") + 100
    package.folder.write_bytes(raw[:start] + bytes(100) + raw[start + 100 :])
    assert "cannot be extracted" in package.faults()
    package.folder.write_bytes(raw[: len(raw) // 2])
    assert "complete ZIP archive" in package.faults()
    assert not is_export(package.folder)


def test_a_missing_file_is_reported(package):
    for name in Folder(package.folder).names():
        path = package.folder / name
        raw = path.read_bytes()
        path.unlink()
        assert f"{name} is missing" in package.faults()
        path.write_bytes(raw)


@pytest.mark.parametrize(
    ("name", "fault"),
    [("read-me.html", "outside the signed payload"), ("../outside", "../outside is missing")],
)
def test_a_file_added_through_the_tag_manifest_is_reported(package, name, fault):
    (package.folder / name).write_bytes(b"x")
    with (package.folder / bag.TAG_MANIFEST_FILE).open("a") as manifest:
        manifest.write(f"{bag.sha256_of([b'x'])}  {name}\n")
    assert fault in package.faults()


def test_a_large_record_is_checked_in_bounded_memory(package, chart):
    size = 128 * 1024 * 1024
    with package.file(chart[0]).open("ab") as file:
        file.truncate(size)
    tracemalloc.start()
    try:
        assert "the length differs" in package.faults()
        assert tracemalloc.get_traced_memory()[1] < size // 8
    finally:
        tracemalloc.stop()


async def appointed(care, capacity):
    """Return the session of a new representative of Petra."""
    wallet = await staff(care.north, "paul", "patient")
    now_ms = await care.patient.tip_ms()
    end_ms = next(one for one in count(now_ms - now_ms % DAY_MS + 2 * DAY_MS, DAY_MS) if is_quarter_day(one))
    body = await representation.appointment(care.patient, wallet.identity, capacity, end_ms)
    await representation.appoint(care.patient, body)
    return care.session(wallet)


async def test_preferences_and_representatives_are_exported_proved_and_reported_by_an_import(care, tmp_path):
    delegate = await appointed(care, "delegate")
    await preferences.set_preferences(care.patient, emergency_deny=True)
    await consent.grant(
        care.patient, care.south.identity, ["TREAT"], not_after_ms=consent.FOREVER, effect="deny"
    )
    await sdk.death.name_executor(care.patient, delegate.identity, days=30, compartments="everything")
    await sdk.death.attest(care.north, care.petra.identity)
    package = await exported(care, tmp_path / "petra")
    assert package.load(layout.DEATH_FILE) == {
        "executor": {"identity": delegate.identity.hex(), "compartments": None, "days": 30},
        "attestations": [{"institution": care.north.identity.hex()}],
        "effective_ms": None,
    }
    account = package.load(layout.ACCOUNT_FILE)
    assert account["preferences"] == {"emergency_deny": True, "opt_out": False, "summary_opt_out": False}
    assert [one["identity"] for one in account["representatives"]] == [delegate.identity.hex()]

    index = verify(package.folder, package.genesis)
    assert [
        one.reason.removeprefix("not imported: ") for one in not_imported(Folder(package.folder), index)
    ] == [
        "consents and denials, which have no effect on this network (1)",
        "the preference emergency_deny",
        "representatives (1)",
        "the executor and any reports of death",
        "the accounting of requests",
    ]
    warning = lost_restrictions(Folder(package.folder)).reason
    assert "DO NOT APPLY on this network: denials (1), the preference emergency_deny." in warning
    package.edit(layout.ACCOUNT_FILE, lambda value: value.update(representatives=[]))
    package.edit(layout.DEATH_FILE, lambda value: value.update(attestations=[]))
    package.repair(care.petra)
    assert package.faults() == "; ".join(
        f"{name}: it differs from the ledger" for name in (layout.ACCOUNT_FILE, layout.DEATH_FILE)
    )

    refused = export.create(delegate, tmp_path / "delegate", patient=care.petra.identity)
    assert await code_of(refused) == "consent.not_the_patient"


async def test_importing_an_export_warns_that_its_denials_do_not_apply_but_not_about_permits(
    care, tmp_path, monkeypatch
):
    await write(care, care.petra.identity, observation(b"1"))
    monkeypatch.setattr(ceremony, "read_genesis", lambda path: care.harness.genesis)
    for effect, expected in (("permit", False), ("deny", True)):
        await consent.grant(
            care.patient, care.south.identity, ["TREAT"], not_after_ms=later(care), effect=effect
        )
        package, notes = await exported(care, tmp_path / effect), []
        with import_report.read_export(SimpleNamespace(note=notes.append), package.folder, Path()) as found:
            first = found.outcomes[0].remarks.listed[0].reason
        assert ["DO NOT APPLY" in text for text in (first, notes[-1])] == [expected, expected]


async def test_an_import_keeps_bundles_that_share_a_urn_separate(care, tmp_path, monkeypatch):
    urn = "urn:uuid:0b0e5c1e-3f0a-4c57-9a5e-0d5c3a1f7c04"
    header = HeaderFields("Medication", "", "application/fhir+json", urn)
    drugs = [
        b'{"resourceType":"Medication","code":{"text":"%b"}}' % name for name in (b"Warfarin", b"Aspirin")
    ]
    for drug in drugs:
        await records.import_records(care.north, care.petra.identity, [Payload(drug, header)])
        await care.tick()
    monkeypatch.setattr(ceremony, "read_genesis", lambda path: care.harness.genesis)
    package, notes = await exported(care, tmp_path / "petra"), []
    with import_report.read_export(SimpleNamespace(note=notes.append), package.folder, Path()) as found:
        parts = [[part.spool.get(place) for place in part.places] for part in found.parts]
    targets = [[resource.raw for resource in part if resource.full_url == urn] for part in parts]
    assert targets == [[drug] for drug in drugs]


async def test_an_import_reports_a_file_whose_content_it_cannot_copy(care, tmp_path, monkeypatch):
    source = {"url": "urn:consilium:file", "valueUri": CONTENT_URN + new_content_id().hex()}
    binary = {"resourceType": "Binary", "contentType": "image/tiff", "_data": {"extension": [source]}}
    payload = Payload(json.dumps(binary).encode(), HeaderFields("Binary", "", "application/fhir+json"))
    await records.import_records(care.north, care.petra.identity, [payload])
    await care.tick()
    monkeypatch.setattr(ceremony, "read_genesis", lambda path: care.harness.genesis)
    package = await exported(care, tmp_path / "petra")
    with import_report.read_export(SimpleNamespace(note=[].append), package.folder, Path()) as found:
        assert not any(
            b"image/tiff" in part.spool.get(place).raw for part in found.parts for place in part.places
        )
        reasons = [problem.reason for outcome in found.outcomes for problem in outcome.left_out.listed]
    assert sum("consilium export images" in reason for reason in reasons) == 1


async def test_a_guardians_export_has_only_general_records(care, tmp_path):
    guardian, petra = await appointed(care, "guardian"), care.petra.identity
    payloads = [Payload(observation(b"1"), HEADER), Payload(observation(b"2"), HEADER, (HIV,))]
    class_map = await records.class_map_from(care.patient, care.petra)
    general, sensitive = (
        await records.import_records(care.north, petra, payloads, class_map=class_map)
    ).records
    await care.tick()
    await export.create(guardian, tmp_path / "petra", patient=petra)
    package = Package(tmp_path / "petra", care.harness.genesis, guardian.wallet)

    index = verify(package.folder, package.genesis)
    assert (index.scope, index.is_complete, index.omissions) == ("general", False, [])
    assert [one.record for one in index.records] == [general.hex()]
    assert not any(sensitive in base64.b64decode(one) for one in package.load(layout.RECEIPTS_FILE))
    refused = export.create(guardian, tmp_path / "other", patient=petra, only=[sensitive])
    assert await code_of(refused) == "cli.bad_value"

    package.edit(layout.INDEX_FILE, lambda value: value.update(scope="whole"))
    package.repair(guardian.wallet)
    assert "the key is not the patient's" in package.faults()


async def test_an_export_of_selected_records_has_only_those_records_and_their_corrections(
    care, chart, tmp_path
):
    (corrected,) = await write(care, care.petra.identity, observation(b"1.55"))
    await corrections.correct(care.north, {corrected: chart[0]})
    await care.tick()
    await export.create(care.patient, tmp_path / "some", only=[chart[0]])
    package = Package(tmp_path / "some", care.harness.genesis, care.petra)

    index = verify(package.folder, package.genesis)
    statuses = {one.record: one.status for one in index.records}
    assert (index.scope, statuses) == (
        "selection",
        {chart[0].hex(): "superseded", corrected.hex(): "current"},
    )
    assert not any((package.folder / one).exists() for one in (layout.ACCOUNT_FILE, layout.CONSENTS_FILE))
    package.drop(corrected)
    package.repair(care.petra)
    assert "is missing, which corrects" in package.faults()


async def test_a_correction_with_an_inherited_standing_is_exported_verified_and_imported(
    care, tmp_path, monkeypatch
):
    def result(value):
        return observation(value).replace(b'"code"', b'"status": "final", "code"')

    patient, south = care.petra.identity, care.south
    await writing.order(care.patient, patient, south.identity, south.clock_ms + DAY_MS)
    (first,) = (await records.import_records(south, patient, [Payload(result(b"118"), HEADER)])).records
    await care.pass_time(2 * DAY_MS)
    payloads = [Payload(result(value), HEADER) for value in (b"139", b"7")]
    correction, unrelated = (await records.import_records(south, patient, payloads)).records
    await corrections.correct(south, {correction: first})
    await care.tick()
    package = await exported(care, tmp_path / "petra")
    statuses = {entry.record: entry.status for entry in verify(package.folder, package.genesis).records}
    assert statuses == {
        first.hex(): "superseded",
        correction.hex(): "current",
        unrelated.hex(): "unconfirmed",
    }
    monkeypatch.setattr(ceremony, "read_genesis", lambda path: care.harness.genesis)
    with import_report.read_export(SimpleNamespace(note=[].append), package.folder, Path()) as found:
        imported = [part.spool.get(place).raw for part in found.parts for place in part.places]
    assert [raw for raw in imported if b"Observation" in raw] == [result(b"139")]
