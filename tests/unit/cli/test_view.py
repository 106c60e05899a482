"""`consilium view` runs a ViewDefinition on files, and needs no node."""

import gzip
import json

import pytest
from typer.testing import CliRunner

from consilium.cli.standalone import app

COLUMNS = {
    "patient": "subject.getReferenceKey(Patient)",
    "test": "code.text",
    "value": "value.ofType(Quantity).value",
}
VIEW = {
    "resource": "Observation",
    "select": [{"column": [{"name": n, "path": p} for n, p in COLUMNS.items()]}],
}
PULSE = (
    '{"resourceType":"Observation","code":{"text":"=1+1"},'
    '"subject":{"reference":"%s"},"valueQuantity":{"value":66.0}}'
)
BUNDLE = (
    '{"resourceType":"Bundle","entry":[{"fullUrl":"urn:uuid:1","resource":{"resourceType":"Patient","id":"ada"}},'
    f'{{"resource":{PULSE % "urn:uuid:1"}}}]}}'
)


@pytest.fixture
def run(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "view.json").write_text(json.dumps(VIEW), encoding="utf-8-sig")
    return lambda *arguments: CliRunner().invoke(app, ["view", "view.json", *arguments])


def test_bundles_and_ndjson_become_csv_or_json(run, tmp_path):
    (tmp_path / "data").mkdir()
    (tmp_path / "data/a.json").write_text(BUNDLE, encoding="utf-16")
    (tmp_path / "data/b.ndjson.gz").write_bytes(
        gzip.compress(f"\ufeff{PULSE % 'Patient/ben'}\r\n\r\n".encode())
    )
    assert run("data").stdout.splitlines() == ["patient,test,value", "ada,'=1+1,66.0", "ben,'=1+1,66.0"]
    assert json.loads(run("data/a.json", "--json").stdout) == [
        {"patient": "ada", "test": "=1+1", "value": 66}
    ]
    assert run("data/a.json", "--format", "ndjson").stdout == '{"patient":"ada","test":"=1+1","value":66.0}\n'


def test_an_invalid_line_is_reported_and_no_row_is_printed(run, tmp_path):
    (tmp_path / "a.ndjson").write_text(f"{PULSE % 'Patient/ada'}\n{{broken\n")
    done = run("a.ndjson")
    assert (done.exit_code, done.stdout) == (2, "")
    assert "a.ndjson, line 2" in done.stderr
    assert run("missing.json").exit_code == 2


def test_entries_without_ids_can_be_joined_by_their_uuids(run, tmp_path):
    (tmp_path / "a.json").write_text(BUNDLE.replace(',"id":"ada"', ""))
    assert json.loads(run("a.json", "--json").stdout)[0]["patient"] == "1"
    columns = [{"name": "key", "path": "getResourceKey()"}, {"name": "id", "path": "id"}]
    (tmp_path / "view.json").write_text(json.dumps({"resource": "Patient", "select": [{"column": columns}]}))
    assert json.loads(run("a.json", "--json").stdout) == [{"key": "1", "id": None}]


def test_a_link_to_a_folder_elsewhere_is_reported_and_no_row_is_printed(run, tmp_path):
    for name in ("data", "elsewhere"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "a.json").write_text(BUNDLE)
    (tmp_path / "data/ward").symlink_to(tmp_path / "elsewhere")
    done = run("data")
    assert (done.exit_code, done.stdout) == (2, "")
    assert "data/ward" in done.stderr
    assert run("data/ward").exit_code == 0
