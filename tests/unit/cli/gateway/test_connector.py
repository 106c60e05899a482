"""`consilium gateway follow`: the key that it makes, and what it refuses before anything is asked."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from typer.testing import CliRunner

from consilium.cli.gateway.connector import _build_source
from consilium.cli.main import app
from consilium.config.loader import load_config
from consilium.ledger.errors import Refused

URL, OTHER_URL = "https://ehr.example/fhir", "https://other.example/fhir"


def run(*arguments: str, status: int = 0) -> dict[str, object]:
    done = CliRunner().invoke(app, ["gateway", "follow", *arguments, "--json"])
    assert done.exit_code == status, done.output
    return json.loads(done.stdout)


def test_new_key_prints_the_public_key_and_never_overwrites_the_file(tmp_path: Path) -> None:
    path = tmp_path / "follow.jwk"
    (shown,) = run("--node", str(tmp_path), "--new-key", str(path))["keys"]
    kept = json.loads(path.read_text())
    assert path.stat().st_mode & 0o777 == 0o600
    assert "d" not in shown
    assert {name: value for name, value in kept.items() if name != "d"} == shown
    refused = run("--node", str(tmp_path), "--new-key", str(path), status=1)
    assert refused["error"]["code"] == "following.bad_source"


def source_of(folder: Path, section: str, url: str, opted_out=None, environment=None):
    (folder / "consilium.toml").write_text(f"[follow]\n{section}\n")
    return _build_source(
        load_config(folder / "consilium.toml", environment or {}), url, "", None, "", opted_out
    )[0]


def test_connector_settings_without_a_url_apply_to_any_fhir_server(tmp_path: Path) -> None:
    source = source_of(tmp_path, 'opted_out = ["Group/out"]\ngroup = "Group/in"\ntypes = ["Condition"]', URL)
    assert (source.url, source.opted_out, source.group) == (URL, ("Group/out",), "Group/in")
    assert source.types == ("Condition",)


def test_the_opted_out_option_adds_to_the_configured_lists(tmp_path: Path) -> None:
    source = source_of(tmp_path, f'url = "{URL}"\nopted_out = ["Group/out"]', "", ["List/more"])
    assert source.opted_out == ("Group/out", "List/more")


@pytest.mark.parametrize(("setting", "value"), [("opted_out", '["Group/7"]'), ("group", '"Group/7"')])
def test_another_server_url_does_not_silently_drop_a_configured_patient_list(
    tmp_path: Path, setting: str, value: str
) -> None:
    section, variable = f'url = "{URL}"\n{setting} = {value}', f"CONSILIUM_FOLLOW_{setting.upper()}"
    with pytest.raises(Refused, match=rf"following\.bad_source.*`{setting}`.*{variable}"):
        source_of(tmp_path, section, OTHER_URL)
    source = source_of(tmp_path, section, OTHER_URL, environment={variable: ""})
    assert (source.url, source.opted_out, source.group) == (OTHER_URL, (), "")


def test_a_fhir_server_other_than_the_configured_one_uses_only_the_given_opt_out_list(tmp_path: Path) -> None:
    source = source_of(tmp_path, f'url = "{URL}"\nopted_out = ["Group/out"]', OTHER_URL, ["List/own"])
    assert (source.url, source.opted_out) == (OTHER_URL, ("List/own",))
