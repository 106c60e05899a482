"""What applications bring to the portal is found in their folders. One that is broken ends the build by its name."""

from __future__ import annotations

from pathlib import Path

import pytest

from scripts.tooling.distribution import portal_build
from tests.support.plugin_packages import edit, install_scaffold, site  # noqa: F401

pytestmark = pytest.mark.integration

INDEX = 'export default { patient: () => import("./patient.js") };'
PATIENT = """
import { t } from "consilium-web/portal/parts/language.js";
import { html } from "lit";
export const pages = [{ name: "visits", element: "cs-notary-visits", load: async () => html`${t("visits.none")}` }];
"""
STYLE = ".notary-visits { color: var(--good); }"
WORKER = """
import { serve } from "consilium-web/portal/parts/work.js";
serve(async () => "counted visits");
"""


def bring(folder: Path, **files: str) -> Path:
    for name, text in files.items():
        file = folder / "visits" / "portal" / name.replace("__", "/").replace("_", ".")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
    return folder


@pytest.fixture(autouse=True)
def _with_packages(web_packages: None) -> None:
    """The build's own packages."""


@pytest.mark.parametrize(
    "files",
    [
        pytest.param({"pages_js": PATIENT}, id="without areas"),
        pytest.param({"index_js": PATIENT}, id="another module"),
        pytest.param({"index_js": INDEX}, id="without its pages"),
        pytest.param({"index_js": "export default {"}, id="cut off"),
    ],
)
def test_the_build_error_names_the_broken_application(files: dict[str, str], tmp_path: Path) -> None:
    (tmp_path / "built").mkdir()
    with pytest.raises(portal_build.CannotBuild, match="visits"):
        portal_build.build(tmp_path / "built", bring(tmp_path / "a", **files))
    assert (tmp_path / "built").is_dir()  # what was there stays


@pytest.mark.extended
def test_an_installed_plugin_brings_its_pages_styles_workers_types_and_error_texts(site, tmp_path):  # noqa: F811
    built = tmp_path / "built"
    install_scaffold(site, "notary")
    edit(site / "consilium_notary/manifest.py", 'commands="cli",', 'commands="cli", portal="pages",')
    with pytest.raises(portal_build.CannotBuild, match="notary"):
        portal_build.build_installed(built)
    bring(tmp_path, index_js=INDEX, patient_js=PATIENT, workers__count_js=WORKER, style_css=STYLE)
    (tmp_path / "visits/portal").rename(site / "consilium_notary/pages")
    portal_build.build_installed(built)
    assert "cs-notary-visits" in "".join(path.read_text("utf-8") for path in (built / "parts").glob("*.js"))
    assert ".notary-visits" in (built / "style.css").read_text("utf-8")
    assert "counted visits" in (built / "workers" / "notary-count.js").read_text("utf-8")
    whole = (built / "portal.html").read_text("utf-8")
    expected = (
        *("cs-notary-visits", ".notary-visits", 'id="worker-notary-count"'),
        *('"notary.register"', "This document is already registered.", "prescription.fill"),
    )
    assert [text for text in expected if text not in whole] == []
