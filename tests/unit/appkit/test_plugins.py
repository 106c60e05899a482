"""Discovery of applications through entry points and folders, and what the program derives from their manifests."""

import importlib.metadata
import json
import shutil
import subprocess
import sys
import tomllib
from functools import cache

import pytest
from typer.testing import CliRunner

from consilium import applications, sdk
from consilium.appkit import contract_digests, discovery, plugins
from consilium.cli import main
from consilium.cli.doctor.database_checks import application_stores
from consilium.cli.inspect import decoder, shapes
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from tests.support.copying import PROJECT, program_with, released
from tests.support.plugin_packages import edit, install_scaffold, site  # noqa: F401

MANIFEST = "consilium_notary/manifest.py"
CONTRACT = "consilium_notary/contract.py"
STORE = "consilium_notary/database.py"


@pytest.fixture
def notary(site):  # noqa: F811
    install_scaffold(site, "notary")
    return site


def start_up():
    """Load what a node and the command line load when they start."""
    plugins.rulebook()
    main.Consilium(commands={})


def test_every_bundled_application_has_a_manifest_and_an_entry_point():
    project = tomllib.loads((PROJECT / "pyproject.toml").read_text("utf-8"))["project"]
    folders = [path.parent.name for path in PROJECT.glob("src/consilium/applications/*/__init__.py")]
    assert project["entry-points"][discovery.ENTRY_POINT_GROUP] == {
        name: f"consilium.applications.{name}.manifest:APPLICATION" for name in folders
    }


def test_the_bundled_manifests_match_their_folders():
    parts = {"errors": ["errors.py"], "hooks": ["hooks.py"], "staff_actions": ["routes/staff.py"]}
    parts |= {"portal": ["portal"], "demo": ["demo.py", "demo/story.py"], "demo_data": ["demo/data.py"]}
    wrong = []
    for name, plugin in plugins.installed().items():
        for field, paths in parts.items():
            if any((plugin.folder / path).exists() for path in paths) != bool(
                getattr(plugin.manifest, field)
            ):
                wrong.append(f"{name}: {field}")
        files = [path for path in plugin.folder.rglob("*.py") if "tests" not in path.parts[-2:]]
        source = "".join(path.read_text("utf-8") for path in files if path.name != "manifest.py")
        # No command opens these stores by their paths.
        store_paths = {store.path for store in plugin.manifest.stores} - {
            "appointments",
            "invitations",
            "linked-claims",
        }
        wrong += [f"{name}: {path}" for path in store_paths if f'= "{path}"' not in source]
    assert wrong == []


def test_entry_points_are_those_that_the_standard_library_finds(notary, tmp_path, monkeypatch):
    install_scaffold(tmp_path / "first", "notary")
    monkeypatch.syspath_prepend(tmp_path / "first")
    expected = importlib.metadata.entry_points(group=discovery.ENTRY_POINT_GROUP)
    found = sorted(discovery.entry_points())
    assert found == sorted((one.name, one.value) for one in expected)
    assert found.count(("notary", "consilium_notary.manifest:APPLICATION")) == 1


@pytest.mark.integration
def test_help_imports_manifests_and_no_other_module_of_an_application():
    program = (
        "import atexit, sys; atexit.register(lambda: print(*sys.modules, file=sys.stderr)); "
        "sys.argv[1:] = ['--help']; from consilium.cli.start import run; run()"
    )
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True)
    loaded = set(done.stderr.split())
    assert {name.rpartition(".")[2] for name in loaded if name.startswith("consilium.applications.")} == {
        "manifest",
        *plugins.names(),
    }
    assert not loaded & {"importlib.metadata", "msgspec", "consilium.contracts"}


def test_an_installed_plugin_appears_in_the_sdk_the_error_catalogue_and_the_rulebook(notary):
    assert sdk.notary.__name__ == "consilium_notary.client"
    assert plugins.rulebook().versions()["notary"] == [1]
    assert f"notary=1:{contract_digests.digest('notary')}" in contract_digests.about().split()
    assert "already registered" in CliRunner().invoke(main.app, ["error", "notary.already_registered"]).stdout
    listed = json.loads(CliRunner().invoke(main.app, ["application", "list", "--json"]).stdout)
    by_name = {one["name"]: one for one in listed}
    assert (by_name["notary"]["package"], by_name["notary"]["versions"]) == ("consilium_notary", [1])
    assert list(by_name["claims"]["stores"]) == ["claims.sqlite"]


def test_help_shows_a_plugins_commands_although_the_help_index_omits_them(notary, monkeypatch):
    monkeypatch.setattr(main, "_help_words", ["notary", "register"])
    assert "Record who first registered" in CliRunner().invoke(main.app, ["--help"]).stdout
    assert "A public document." in CliRunner().invoke(main.app, ["notary", "register", "--help"]).stdout


def test_the_decoder_shows_the_field_names_of_a_plugins_operation(notary, monkeypatch):
    monkeypatch.setattr(decoder, "shapes", cache(shapes.shapes.__wrapped__))
    (kind,), _ = decoder.shapes().operations["notary.register"]
    body = codec.encode(sdk.notary.Register(bytes(32)))
    assert decoder.decode_as(kind, body) == {"digest": "00" * 32}


def test_a_manifest_lists_several_contract_versions(notary):
    (notary / "consilium_notary/second.py").write_text(
        "import dataclasses\nfrom . import contract\n"
        "CONTRACT = dataclasses.replace(contract.CONTRACT, version=2)\n"
    )
    edit(notary / MANIFEST, '("contract",)', '("contract", "second")')
    assert [one.version for one in plugins.versions("notary")] == [2, 1]
    assert plugins.rulebook().versions()["notary"] == [1, 2]


@pytest.mark.parametrize(
    "line",
    ["from . import limits", "from .limits import MOST", "import consilium_notary.limits"],
)
def test_a_contracts_source_digest_covers_the_modules_that_it_imports(notary, line):
    limits = notary / "consilium_notary/limits.py"
    limits.write_text("MOST = 1\n")
    edit(notary / CONTRACT, "from typing", f"{line}\nfrom typing")
    before = contract_digests.digest("notary")
    edit(notary / "consilium_notary/client.py", "Register a public", "Record a public")
    assert contract_digests.digest("notary") == before
    limits.write_text("MOST = 2\n")
    assert contract_digests.digest("notary") != before


@pytest.mark.parametrize(
    ("file", "old", "new", "message"),
    [
        (MANIFEST, "APPLICATION = ", "OTHER = ", "does not define APPLICATION"),
        (MANIFEST, "APPLICATION = ", "1 / 0\nAPPLICATION = ", "ZeroDivisionError"),
        (MANIFEST, 'name="notary"', 'name="other"', "not an Application with the name 'notary'"),
        (MANIFEST, 'name="notary"', 'name="No tary"', "not a valid application name"),
        (MANIFEST, '("contract",)', '"contract"', "must be a tuple"),
        (MANIFEST, '"cli"', '"missing"', "has no module missing"),
        (CONTRACT, "from typing", "import not_installed\nfrom typing", "not_installed"),
        (CONTRACT, 'name="notary"', 'name="other"', "no CONTRACT with the name 'notary'"),
        (CONTRACT, 'Spec("notary.register"', 'Spec("other.register"', "notary claims 'other.register'"),
        (CONTRACT, '"notary", "registrations"', '"recovery", "proposals"', "two contracts claim"),
        ("consilium_notary-1.dist-info/entry_points.txt", ":APPLICATION", "", "expected the form"),
        (MANIFEST, "personal=False", "personal=True", "needs `privacy` hooks"),
        (MANIFEST, 'Store("notary"', 'Store("slips"', "both declare the store slips"),
    ],
)
def test_a_broken_application_stops_start_up(notary, file, old, new, message):
    edit(notary / file, old, new)
    with pytest.raises(Refused, match=f"application.broken: .*{message}"):
        start_up()


@pytest.mark.parametrize(
    ("name", "message"),
    [
        ("recovery", "two packages provide the application recovery"),
        ("consent", "the shared contracts use the name consent"),
        ("doctor", "is a built-in command"),
    ],
)
def test_an_application_name_that_is_already_in_use_stops_start_up(site, name, message):  # noqa: F811
    install_scaffold(site, name)
    with pytest.raises(Refused, match=f"application.broken: .*{message}"):
        start_up()


def test_a_store_with_a_patient_column_cannot_be_declared_impersonal(notary):
    edit(
        notary / STORE,
        '    sa.Column("note"',
        '    sa.Column("patient", sa.LargeBinary),\n    sa.Column("note"',
    )
    with pytest.raises(Refused, match=r"application\.broken: .*has a patient column"):
        plugins.schemas()


def test_doctor_lists_the_stores_that_a_restore_or_an_erasure_would_miss(notary):
    edit(notary / MANIFEST, "stores=(", 'stores=(Store("stamps.txt", "Stamps.", personal=False), ')
    with (notary / STORE).open("a") as file:
        for name, option in (("old", "journaled=False"), ("tokens", "backed_up=False")):
            file.write(f'SCHEMA.table("{name}", sa.Column("id", sa.Text, primary_key=True), {option})\n')
    stamps, old, tokens = (finding.detail for finding in application_stores(None))
    assert stamps.startswith("notary, file stamps.txt: It is neither journaled nor backed up")
    assert old.startswith("notary, table notary_old: It is not journaled")
    assert tokens.startswith("notary, table notary_tokens: It is not backed up")
    assert "Its rows have no owner. Add `patient_column()`" in tokens


def test_an_erasure_runs_the_erase_hook(notary, database):
    edit(notary / MANIFEST, "personal=False", "personal=True")
    edit(notary / MANIFEST, '    commands="cli",', '    commands="cli",\n    privacy="privacy",')
    (notary / "consilium_notary/privacy.py").write_text(
        "from consilium.appkit import PrivacyHooks\n"
        "from consilium_notary.database import put_note\n"
        "PRIVACY = PrivacyHooks(erase=lambda t, patient: put_note(t, patient, 'erased'), export=None, account=None)\n"
    )
    database.erase(bytes(16), plugins.schemas())
    with database.read() as transaction:
        assert plugins.installed()["notary"].module("database").get_note(transaction, bytes(16)) == "erased"


def test_the_legacy_offered_function_still_finds_hooks():
    assert applications.offered("issue").__module__ == "consilium.applications.accounts.hooks"
    with pytest.raises(Refused, match=r"application\.not_offered"):
        applications.offered("nothing")


@pytest.mark.extended
@pytest.mark.integration
def test_a_folder_without_a_manifest_is_loaded_by_its_legacy_file_names(tmp_path):
    source = program_with(tmp_path, "remedy")
    folder = source / "consilium" / "applications" / "remedy"
    shutil.rmtree(folder)
    folder.mkdir()
    for path in (released("ef180154") / "consilium/applications/recovery").glob("*.py"):
        (folder / path.name).write_text(path.read_text("utf-8").replace("recovery", "remedy"), "utf-8")
    (folder / "offers.py").write_text("def greeting():\n    return 'hello'\n")
    (folder / "staff.py").write_text("ACTS = {}\n")
    (folder / "refusals.py").write_text(
        "from consilium.contracts.kernel.operation import Refusal, declared\n"
        "REFUSALS = declared(Refusal('remedy.late', 'It is late.', 'Hurry.'))\n"
    )
    program = f"""
import sys
sys.path.insert(0, {str(source)!r})
from consilium import applications, sdk
from consilium.appkit import plugins
from consilium.cli.main import app
assert applications.offered("greeting")() == "hello"
assert sdk.remedy.veto and plugins.rulebook().has("remedy", 1) and "remedy" in plugins.staff_actions()
app(["error", "remedy.late"], standalone_mode=False)
app(["remedy", "--help"])
"""
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    assert "It is late." in done.stdout
    assert "veto" in done.stdout

    (folder / "client.py").unlink()
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False)
    assert f"application.broken: {folder} has no module client" in done.stderr
