"""A release lists the npm packages that the portal bundles, with their licences."""

import json
import shutil

import pytest

from scripts.tooling.distribution import bill_of_materials as materials, portal_build
from tests.support.suites import PROJECT


def test_the_npm_packages_include_indirect_dependencies_but_no_tools(web_packages):
    components = {component.name: component for component in materials.npm_packages(PROJECT / "web")}
    assert {"lit", "lit-html", "libsodium-sumo", "pdfjs-dist"} <= components.keys()
    assert not {"esbuild", "typescript", "axe-core"} & components.keys()
    assert components["@scure/bip39"].url.startswith("pkg:npm/%40scure/bip39@")
    # The portal bundles PDF.js's JPEG 2000 decoder and its fonts, whose licences are in subfolders.
    pdf_licences = "".join(components["pdfjs-dist"].licence_texts)
    assert ("Louvain" in pdf_licences, "PDFium" in pdf_licences) == (True, True)
    assert components["lit"].url in components["lit-html"].dependents
    assert components["lit"].supplier == "Google LLC"
    assert all(component.licence and component.archive_hash for component in components.values())


def test_a_package_that_is_not_installed_is_an_error(tmp_path):
    shutil.copy(PROJECT / "web/package-lock.json", tmp_path)
    with pytest.raises(FileNotFoundError, match="is not installed"):
        materials.npm_packages(tmp_path)


def test_the_wheels_build_installs_only_the_bundler_and_the_listed_packages(web_packages):
    lock = json.loads((PROJECT / "web/package-lock.json").read_text("utf-8"))
    packages = portal_build.without_tools(lock)["packages"]
    names = {path.rpartition("node_modules/")[2] for path in packages if path and "@esbuild/" not in path}
    assert names == {"esbuild", *(component.name for component in materials.npm_packages(PROJECT / "web"))}
    assert not {"oxlint", "typescript", "@napi-rs/canvas"} & names
    assert all(
        packages[path].get("integrity") == lock["packages"][path].get("integrity") for path in packages
    )
