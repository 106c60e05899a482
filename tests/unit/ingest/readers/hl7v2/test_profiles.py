"""Sender profiles are read from the configuration and selected by MSH-3 and MSH-4."""

from __future__ import annotations

import pytest

from consilium.config.loader import load_config
from consilium.ingest.readers.hl7v2.profiles import SenderProfiles
from consilium.ledger.errors import Refused

CONFIGURATION = """
[node]
time_zone = "Europe/Berlin"

[[intake.hl7_senders]]
assigning_authority = "ELM"

[[intake.hl7_senders]]
facility = "ELMLAB"
time_zone = "Europe/London"
charset = "iso-8859-2"

[[intake.hl7_senders]]
application = "TRAINING"
facility = "ELMLAB"
time_zone = "America/Chicago"
processing_id = "T"
"""


def configured(folder, text: str) -> SenderProfiles:
    path = folder / "consilium.toml"
    path.write_text(text)
    return SenderProfiles.of(load_config(path, {}))


def test_each_setting_comes_from_the_most_specific_profile(tmp_path):
    profiles = configured(tmp_path, CONFIGURATION)
    training = profiles.select(["training"], ["", "ELMLAB"])
    assert (training.time_zone.key, training.processing_id) == ("America/Chicago", "T")
    assert (training.charset, training.assigning_authority) == ("iso-8859-2", "ELM")
    assert profiles.select(["LAB"], ["ELMLAB"]).time_zone.key == "Europe/London"
    other = profiles.select(["TRAINING"], ["ELM"])
    assert (other.time_zone, other.institution_zone.key, other.processing_id) == (None, "Europe/Berlin", "")


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ('[node]\ntime_zone = "Mars/Olympus"', "IANA name"),
        ('[[intake.hl7_senders]]\ntime_zone = "../etc"', "IANA name"),
        ('[[intake.hl7_senders]]\ncharset = "utf-16"', "extends ASCII"),
        ('[[intake.hl7_senders]]\ncharset = "hex"', "extends ASCII"),
        ('[[intake.hl7_senders]]\nzone = "UTC"', "zone"),
    ],
)
def test_an_invalid_setting_is_rejected(tmp_path, text, expected):
    with pytest.raises(Refused, match=expected):
        configured(tmp_path, text)
