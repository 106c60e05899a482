"""The complete catalogue has the codes of every package and application."""

import subprocess
import sys

import pytest

from consilium.cli.error_catalogue import complete_code, load_all
from consilium.ledger.errors import Refused
from tests.plugin_packages import install_scaffold, site  # noqa: F401


@pytest.mark.integration
def test_a_new_process_loads_every_code() -> None:
    program = "from consilium.cli.error_catalogue import load_all; print(*load_all())"
    codes = subprocess.check_output([sys.executable, "-c", program], text=True).split()
    assert set(codes) == set(load_all())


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
