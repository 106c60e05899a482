"""An emergency summary's row agrees with its proof, and a malformed or altered export is refused."""

import hashlib
import io
import json
import zipfile
from types import SimpleNamespace

import pytest

from consilium.client.documents.package_files import Folder
from consilium.client.rpc import Cursor, EventAt
from consilium.gateway.workflows.oversight import accesses, audit_export
from consilium.ledger.errors import Refused
from consilium.testkit.contracts import DORA, PETRA, SOUTH, ContractHarness
from tests.unit.contracts import summarising

GENESIS = SimpleNamespace(chain_id=bytes(32))


@pytest.fixture
def export(request, tmp_path, monkeypatch):
    """Write the export of an opened summary. The harness has no blocks, so its state takes the receipts' place."""
    world = summarising.switch_on(ContractHarness().populate())
    world.ok(SOUTH, summarising.setting_key(world))
    world.ok(PETRA, summarising.placing(world))
    world.ok(SOUTH, summarising.reporting(world))
    (part,), _ = accesses.from_events(EventAt(Cursor(1, 0), event) for event in world.events)
    row = part.access
    assert (row.source, row.reader, row.patient) == ("summary", DORA.id.hex(), PETRA.id.hex())
    identity, key = getattr(request, "param", (SOUTH.id, SOUTH.key))
    signer = SimpleNamespace(identity=identity, signing=key)
    keys = [*audit_export.signer_keys(signer), *audit_export.state_keys(row, {})]
    state = {key: world.state.get(key) for key in keys}
    monkeypatch.setattr(audit_export._Proofs, "get", lambda _, key: state.get(key))
    manifest = audit_export.Manifest(
        auditor="", exported="", first_day="", last_day="", entries=1, period_entries=2, gaps=[]
    )
    archive = audit_export.write(signer, GENESIS.chain_id, manifest, [row], {}, {}, {row.reader: "Dora"})
    zipfile.ZipFile(io.BytesIO(archive)).extractall(tmp_path)
    return tmp_path


def test_an_export_of_an_emergency_summary_access_passes_verification(export):
    manifest = audit_export.verify(Folder(export), GENESIS)
    assert (manifest.entries, manifest.institution) == (1, SOUTH.id.hex())


def test_a_removed_row_is_noticed_even_if_the_manifest_is_adjusted(export):
    table, manifest = export / "accesses.csv", export / "manifest.json"
    table.write_bytes(table.read_bytes().splitlines(keepends=True)[0])
    adjusted = {"entries": 0, "table_sha256": hashlib.sha256(table.read_bytes()).hexdigest()}
    manifest.write_text(json.dumps(json.loads(manifest.read_text()) | adjusted))
    with pytest.raises(Refused, match="is not signed by the institution"):
        audit_export.verify(Folder(export), GENESIS)


@pytest.mark.parametrize("export", [(DORA.id, DORA.key), (SOUTH.id, DORA.key)], indirect=True)
def test_only_an_institution_can_sign_an_export(export):
    with pytest.raises(Refused, match="is not signed by the institution"):
        audit_export.verify(Folder(export), GENESIS)


@pytest.mark.parametrize(
    ("name", "old", "new", "code"),
    [
        ("manifest.json", b'"version": 1', b'"version": 2', "codec.newer_version"),
        ("manifest.json", b"{", b"[", "export.invalid"),
        ("manifest.json", b'"period_entries": 2', b'"period_entries": 1', "accounting.broken"),
        ("manifest.json", b'"key": "', b'"key": "x', "accounting.broken"),
        ("accesses.csv", b"Dora", b"Dan", "accounting.broken"),
        ("accesses.csv", b"entry,", b"\xff,", "export.invalid"),
        ("accesses.csv", b",summary,", b",", "export.invalid"),
        ("accesses.csv", b"summary-", b"summary-00", "accounting.broken"),
        ("accesses.csv", b"summary-", b"local-../", "export.invalid"),
        ("accesses.csv", b"summary-", b"ledger-00-99999-", "accounting.broken"),
    ],
)
def test_a_malformed_export_is_refused(export, name, old, new, code):
    (export / name).write_bytes((export / name).read_bytes().replace(old, new))
    with pytest.raises(Refused) as refused:
        audit_export.verify(Folder(export), GENESIS)
    assert refused.value.code == code
