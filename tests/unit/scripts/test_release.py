"""A release lists its third-party code, and the documented commands verify it."""

import json
import re
import subprocess
import sys
from importlib.metadata import distribution

import pytest

from scripts.tooling.distribution import bill_of_materials as materials, release
from tests.support.suites import PROJECT

GUIDE = PROJECT / "docs/guides/operators/verifying-a-release.md"


def new_key(folder, name="key"):
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", folder / name], check=True)
    return folder / name


def trust(key):
    key.with_name("allowed_signers").write_text(f"consilium-releases {key.with_suffix('.pub').read_text()}")


def is_verified(folder):
    """Run the guide's commands in the folder of a release."""
    commands = re.search(r"```sh\n(ssh-keygen.*?)```", GUIDE.read_text(), re.DOTALL)[1]
    return (
        subprocess.run(["bash", "-ec", commands], cwd=folder, capture_output=True, check=False).returncode
        == 0
    )


@pytest.mark.integration
def test_the_guides_commands_detect_a_changed_file_and_another_signer(tmp_path):
    folder, key = tmp_path / "release", new_key(tmp_path)
    folder.mkdir()
    (folder / "NOTICE").write_text("licences")
    release.sign(folder, key)
    trust(new_key(tmp_path, "other"))
    assert not is_verified(folder)
    trust(key)
    assert is_verified(folder)
    (folder / "NOTICE").write_text("other licences")
    assert not is_verified(folder)


def test_the_notice_has_the_licence_of_the_postgresql_driver():
    notice = materials.notice("1.0", [materials.python_package(distribution("psycopg"))])
    assert re.search(r"^pkg:pypi/psycopg@\S+: LGPL", notice, re.MULTILINE)
    assert "GNU LESSER GENERAL PUBLIC LICENSE" in notice


def bill_of(*components):
    return materials.cyclonedx("1.0", "commit", components)


@pytest.mark.parametrize(
    ("licence", "expected"),
    [
        ("mit", {"license": {"id": "MIT"}}),
        ("Apache License, Version 2.0", {"license": {"id": "Apache-2.0"}}),
        ("Apache-2.0 OR BSD-3-Clause", {"expression": "Apache-2.0 OR BSD-3-Clause"}),
        ("BSD License", {"license": {"name": "BSD License"}}),
    ],
)
def test_a_licence_gets_an_spdx_identifier_only_if_it_is_unambiguous(licence, expected):
    (component,) = bill_of(materials.Component("pypi", "sample", "1", licence, ()))["components"]
    assert component["licenses"] == [expected]


def test_the_bill_has_the_dependencies_of_the_product_and_of_each_package():
    server = materials.Component("pypi", "server", "1", "MIT", (), dependents=frozenset({"consilium"}))
    parser = materials.Component("pypi", "parser", "2", "MIT", (), dependents=frozenset({server.url}))
    assert bill_of(server, parser)["dependencies"] == [
        {"ref": "consilium", "dependsOn": [server.url]},
        {"ref": server.url, "dependsOn": [parser.url]},
        {"ref": parser.url, "dependsOn": []},
    ]


def test_the_lock_names_a_dependent_for_every_package():
    dependents = materials.locked_dependents((PROJECT / "requirements/image.lock").read_text())
    assert "consilium" in dependents["aiohttp"]
    assert "aiohttp" in dependents["multidict"]
    assert all(names and names <= {"consilium", *dependents} for names in dependents.values())


@pytest.mark.skipif(sys.platform != "linux", reason="only the Linux wheels go into the image")
@pytest.mark.parametrize(("package", "library"), [("psycopg-binary", "libpq"), ("cryptography", "openssl")])
def test_the_bill_has_a_wheels_supplier_and_the_libraries_inside_it(package, library):
    (component,) = bill_of(materials.python_package(distribution(package)))["components"]
    assert component["supplier"]["name"]
    assert library in {bundled["name"] for bundled in component["components"]}


def install_conda_package(image_root, name, version, depends=()):
    prefix, full_name = image_root / "opt/python", f"{name}-{version}-build_0"
    (prefix / "conda-meta").mkdir(parents=True, exist_ok=True)
    record = {"name": name, "version": version, "license": "MIT", "sha256": "ab" * 32, "depends": depends}
    record["files"] = [f"share/licenses/{name}.exception"]
    (prefix / f"conda-meta/{full_name}.json").write_text(json.dumps(record))
    (prefix / "share/licenses" / full_name).mkdir(parents=True)
    (prefix / "share/licenses" / full_name / "terms.txt").write_text(f"The terms of {name}")
    (prefix / record["files"][0]).write_text(f"The exception of {name}")


def test_the_bill_and_the_notice_have_the_images_python_and_its_libraries(tmp_path):
    install_conda_package(tmp_path, "python", "3.14.2", ["__glibc >=2.17", "openssl >=3.5,<4"])
    install_conda_package(tmp_path, "openssl", "3.6.0")
    components = materials.conda_packages(tmp_path)
    bill = bill_of(*components)
    assert bill["dependencies"] == [
        {"ref": "consilium", "dependsOn": ["pkg:conda/python@3.14.2"]},
        {"ref": "pkg:conda/openssl@3.6.0", "dependsOn": []},
        {"ref": "pkg:conda/python@3.14.2", "dependsOn": ["pkg:conda/openssl@3.6.0"]},
    ]
    assert bill["components"][0]["cpe"] == "cpe:2.3:a:openssl:openssl:3.6.0:*:*:*:*:*:*:*"
    assert bill["components"][0]["hashes"] == [{"alg": "SHA-256", "content": "ab" * 32}]
    notice = materials.notice("1.0", components)
    assert "The terms of openssl" in notice
    assert "The exception of openssl" in notice


def test_an_image_whose_python_is_unknown_gets_no_bill(tmp_path):
    with pytest.raises(FileNotFoundError, match="no conda packages"):
        materials.conda_packages(tmp_path)


def test_the_image_and_the_bill_use_the_projects_python():
    version = (PROJECT / ".python-version").read_text().strip()
    assert version == materials.IMAGE_PYTHON
    assert f"python:{version}-slim" in (PROJECT / "Dockerfile").read_text()


def test_an_existing_output_folder_is_refused(tmp_path, capsys):
    assert release.main(["--key", str(tmp_path / "key"), "--out", str(tmp_path)]) == 1
    assert "exists" in capsys.readouterr().err


def test_a_missing_program_is_reported_before_the_build(tmp_path, monkeypatch, capsys):
    (tmp_path / "key").touch()
    monkeypatch.setattr(release.shutil, "which", lambda program: None if program == "buildah" else program)
    assert release.main(["--key", str(tmp_path / "key"), "--out", str(tmp_path / "release")]) == 1
    assert "buildah is not installed" in capsys.readouterr().err


@pytest.mark.soak
@pytest.mark.timeout(1800)
def test_a_release_is_reproducible_complete_and_signed(tmp_path):
    folder, key = tmp_path / "release", new_key(tmp_path)
    assert release.main(["--key", str(key), "--out", str(folder), "--without", "image"]) == 0
    trust(key)
    assert is_verified(folder)
    assert len([*folder.glob("*.whl"), *folder.glob("*.tar.gz")]) == 3
    (bill,) = folder.glob("*.cdx.json")
    components = json.loads(bill.read_text())["components"]
    assert all(component["hashes"] for component in components)
    urls = {component["purl"].partition("@")[0] for component in components}
    assert {"pkg:pypi/psycopg", "pkg:npm/lit", "pkg:cargo/curve25519-dalek"} <= urls
