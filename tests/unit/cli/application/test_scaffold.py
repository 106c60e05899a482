"""`consilium application new` writes a package, and changes nothing if the name or the folder is unusable."""

import json
import runpy
import tomllib

import pytest
from typer.testing import CliRunner

from consilium.cli.main import app


@pytest.fixture(autouse=True)
def _in_empty_folder(tmp_path, monkeypatch):
    (tmp_path / "work").mkdir()
    monkeypatch.chdir(tmp_path / "work")


def new(*arguments):
    return json.loads(CliRunner().invoke(app, ["application", "new", *arguments, "--json"]).stdout)


def test_the_package_declares_its_entry_point(tmp_path):
    written = new("lab_orders")
    folder = tmp_path / "work" / "consilium-lab_orders"
    files = [str(path.relative_to(folder)) for path in folder.rglob("*") if path.is_file()]
    assert sorted(files) == sorted(written["files"])
    assert tomllib.loads((folder / "pyproject.toml").read_text())["project"]["entry-points"] == {
        "consilium.applications": {"lab_orders": "consilium_lab_orders.manifest:APPLICATION"}
    }


def test_the_longest_name_gives_a_valid_contract():
    name = "a" * 32
    module = runpy.run_path(f"{new(name)['folder']}/src/consilium_{name}/contract.py")
    assert module["CONTRACT"].name == name


def test_an_unusable_name_is_refused(tmp_path):
    invalid = ["", "Notary", "../up", "two-words", "1st", "a" * 33, "notary\n", "notary_", "class"]
    taken = ["recovery", "doctor", "shared", "identity", "history", "rpc"]
    codes = {name: new(name).get("error", {}).get("code") for name in invalid + taken}
    assert codes == dict.fromkeys(codes, "cli.bad_value")
    assert list((tmp_path / "work").iterdir()) == []


def test_an_existing_folder_is_not_overwritten(tmp_path):
    readme = tmp_path / "work" / "README.md"
    readme.write_text("mine")
    assert new("notary", "--out", ".")["error"]["code"] == "cli.unwritable"
    assert (list(readme.parent.iterdir()), readme.read_text()) == ([readme], "mine")
