"""`doctor` warns before a critical result arrives that no clinician would get."""

import pytest

from consilium.cli.doctor import critical_results
from consilium.cli.doctor.examined import ExaminedNode
from consilium.cli.gateway.database import database_of
from consilium.config.editor import change_config
from consilium.config.layout import CONFIG_FILE
from consilium.gateway.protocols.smart.store import Person, Store

pytestmark = pytest.mark.integration


def warnings_after(folder, changes):
    change_config(folder / CONFIG_FILE, changes, {})
    return critical_results.warnings(ExaminedNode(folder))


def test_a_feed_needs_a_login_and_a_staff_member(sick):
    assert critical_results.warnings(ExaminedNode(sick.folder)) == []
    for changes in ({"gateway.mllp_port": "2575"}, {"login.issuer": "https://login.example"}):
        assert warnings_after(sick.folder, changes) == [critical_results.NO_CLINICIAN]
    with database_of(sick.folder) as database:
        Store(database, lambda: 0).put_person(Person("grace", bytes(16), "Grace", b""))
    assert critical_results.warnings(ExaminedNode(sick.folder)) == []


@pytest.mark.extended
def test_a_limit_needs_a_unit_that_can_be_converted(sick):
    with (sick.folder / CONFIG_FILE).open("a") as settings:
        for unit in ("mmol/l", "bananas"):
            settings.write(f'\n[[intake.critical_limits]]\ncodes = ["K"]\nhigh = 6\nunit = "{unit}"\n')
    (warning,) = critical_results.warnings(ExaminedNode(sick.folder))
    assert "bananas" in warning
