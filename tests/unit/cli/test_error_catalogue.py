"""The complete catalogue has the codes of every package and application."""

import subprocess
import sys

import pytest

from consilium.appkit import plugins
from consilium.cli.error_catalogue import MODULES, complete_code, load_all
from consilium.ledger.errors import Refused
from tests.support.plugin_packages import install_scaffold, site  # noqa: F401


@pytest.mark.integration
def test_a_new_process_loads_every_code() -> None:
    program = "from consilium.cli.error_catalogue import load_all; print(*load_all())"
    codes = subprocess.check_output([sys.executable, "-c", program], text=True).split()
    # This process's catalogue also has the codes of the sample contracts that other tests import.
    built_in = {code for module in MODULES for area in module.AREAS.values() for code in area}
    of_applications = {error.code for name in plugins.names() for error in plugins.refusals(name)}
    assert set(codes) == built_in | of_applications


def test_completion_offers_the_codes_of_packages_and_applications(site) -> None:  # noqa: F811
    install_scaffold(site, "parcels")
    assert complete_code("MLLP.too") == ["mllp.too_large"]
    assert complete_code("parcels.") == ["parcels.already_registered"]


def test_a_broken_application_is_reported_unless_the_caller_skips_it(site) -> None:  # noqa: F811
    install_scaffold(site, "parcels")
    (site / "consilium_parcels" / "contract.py").write_text("raise RuntimeError")
    with pytest.raises(Refused, match=r"application\.broken"):
        load_all()
    assert "gateway.denied" in load_all(skip_broken=True)
