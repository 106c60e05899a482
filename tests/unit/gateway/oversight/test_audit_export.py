"""An emergency summary's row agrees with its proof, and a malformed export is refused."""

import io
import zipfile

import pytest

from consilium.client.documents.package_files import Folder
from consilium.gateway.oversight import accesses, audit_export
from consilium.ledger.errors import Refused
from consilium.testkit.contracts import DORA, PETRA, SOUTH, ContractHarness
from tests.unit.contracts import summarising


@pytest.fixture
def export(tmp_path, monkeypatch):
    """Write the export of an opened summary. The harness has no blocks, so its state takes the receipts' place."""
    world = summarising.switch_on(ContractHarness().populate())
    world.ok(SOUTH, summarising.setting_key(world))
    world.ok(PETRA, summarising.placing(world))
    world.ok(SOUTH, summarising.reporting(world))
    (row,) = accesses.from_events(world.events)
    assert (row.source, row.reader, row.patient) == ("summary", DORA.id.hex(), PETRA.id.hex())
    state = {key: world.state.get(key) for key in audit_export.state_keys(row, {})}
    monkeypatch.setattr(audit_export._Proofs, "get", lambda _, key: state.get(key))
    manifest = audit_export.Manifest(first_day="", last_day="", entries=1, gaps=[])
    zipfile.ZipFile(io.BytesIO(audit_export.write(manifest, [row], {}, {}, {}))).extractall(tmp_path)
    return tmp_path


def test_a_summary_matches_its_state_entry(export):
    assert audit_export.verify(Folder(export), None).entries == 1


@pytest.mark.parametrize(
    ("name", "old", "new", "code"),
    [
        ("manifest.json", b'"version": 1', b'"version": 2', "codec.newer_version"),
        ("manifest.json", b"{", b"[", "export.invalid"),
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
        audit_export.verify(Folder(export), None)
    assert refused.value.code == code
