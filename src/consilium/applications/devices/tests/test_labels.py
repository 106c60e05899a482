"""The serial number in a scanned label."""

import pytest

from consilium.applications.devices.formats.labels import serial_in
from consilium.ledger.api import Refused


@pytest.mark.parametrize(
    ("code", "serial"),
    [
        (" SN  0812 ", "SN 0812"),
        ("]C0BP-20417", "BP-20417"),
        ("(01)04012345123456(21)BP-20417", "BP-20417"),
        ("]d20104012345123456112603021041\x1d21BP-20417", "BP-20417"),
    ],
)
def test_a_label_gives_its_serial_number(code, serial):
    assert serial_in(code) == serial


@pytest.mark.parametrize("code", ["(01)04012345123456(10)LOT1", "(01)04012345123456(99", "]d2"])
def test_a_label_without_a_serial_number_is_refused(code):
    with pytest.raises(Refused, match=r"devices\.unknown_device"):
        serial_in(code)
