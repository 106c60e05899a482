"""Sender profiles are read from the configuration and selected by MSH-3 and MSH-4."""

from __future__ import annotations

import pytest

from consilium.config.loader import load_config
from consilium.ingest.readers.hl7v2.profiles import SenderProfiles
from consilium.ledger.errors import Refused
from tests.unit.ingest.readers.hl7v2.converting import Converted
from tests.unit.ingest.readers.hl7v2.messages import result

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


def test_a_profile_supplies_the_authority_and_the_character_set(tmp_path):
    person = {3: "60311^^^^MR", 5: "Dvořák^Eva"}
    laboratory = result(person=person).replace("|LAB|KH|", "|LAB|ELMLAB|").encode("iso-8859-2")
    found = Converted(result(person=person).encode() + laboratory, configured(tmp_path, CONFIGURATION))
    patient = found.one("Patient")
    assert (patient["identifier"][0]["system"], patient["name"][0]["family"]) == ("urn:hl7v2:ELM", "Dvořák")


def test_a_profile_rejects_another_processing_id(tmp_path):
    found = Converted(result().replace("|LAB|KH|", "|TRAINING|ELMLAB|"), configured(tmp_path, CONFIGURATION))
    assert found.faults == ["line 1 MSH-11: the sender's profile accepts only the processing ID T"]
