"""Sender profiles, which supply what a system leaves out of its HL7 v2 messages."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Final
from zoneinfo import ZoneInfo

from consilium.config.sections import Config
from consilium.config.sections.gateway import Hl7Sender
from consilium.config.sections.values import time_zone_of


@dataclass(frozen=True, slots=True)
class SenderProfile:
    """The settings for one sender.

    Attributes:
        time_zone: The sender's zone, which takes priority over the offset in MSH-7.
        institution_zone: The zone that applies if neither the profile nor the message gives one.
        assigning_authority: The issuer of record numbers that name none. If it is empty, the sender is the issuer.
        processing_id: The value that MSH-11 must have, or an empty string if no profile sets it.
        charset: The Python codec that overrides MSH-18, or an empty string.
        reads_both_acknowledgements: Whether the sender reads an AA that follows a CA.
        holds_unsupported_types: Whether the MLLP listener accepts a message of an unsupported type.
        opt_out_when: The field values that withdraw sharing, such as `PD1-12=Y`.
        sharing_consent_type: The sender's own code in CON-2 for a consent to sharing, or an empty string.
        opt_in_when: The field values that agree to sharing, such as `CON-11=A`.
        flags: The meaning of the sender's own flags in OBX-8, such as `>=HH`. A later entry overrides an earlier one.
        diagnosis_lists: `changes` if an ADT message has only the diagnoses that change, `whole` if it has all of them,
            or an empty string if no profile says so. Such a list counts as whole.
    """

    time_zone: ZoneInfo | None = None
    institution_zone: ZoneInfo | None = None
    assigning_authority: str = ""
    processing_id: str = ""
    charset: str = ""
    reads_both_acknowledgements: bool = False
    holds_unsupported_types: bool = False
    opt_out_when: tuple[str, ...] = ()
    sharing_consent_type: str = ""
    opt_in_when: tuple[str, ...] = ()
    flags: tuple[str, ...] = ()
    diagnosis_lists: str = ""


@dataclass(frozen=True, slots=True)
class SenderProfiles:
    """An institution's sender profiles and the name of its own time zone."""

    senders: Sequence[Hl7Sender] = ()
    time_zone: str = ""

    @classmethod
    def of(cls, config: Config | None) -> SenderProfiles:
        """Return the profiles of a node's configuration, or none if there is no configuration."""
        return cls() if config is None else cls(config.intake.hl7_senders, config.node.time_zone)

    def select(self, application: Collection[str], facility: Collection[str]) -> SenderProfile:
        """Return the profile for a message, given the components of its MSH-3 and MSH-4.

        Each setting comes from the most specific matching profile that has it. A profile that names the application
        is more specific than one that names only the facility.
        """
        matching_profiles = sorted(
            (
                profile
                for profile in self.senders
                if _matches(profile.application, application) and _matches(profile.facility, facility)
            ),
            key=lambda profile: (not profile.application, not profile.facility),
        )
        return SenderProfile(
            time_zone_of(_first([profile.time_zone for profile in matching_profiles])),
            time_zone_of(self.time_zone),
            _first([profile.assigning_authority for profile in matching_profiles]),
            _first([profile.processing_id for profile in matching_profiles]),
            _first([profile.charset for profile in matching_profiles]),
            _first([sender.acknowledgements for sender in matching_profiles]) == "both",
            _first([sender.unsupported_types for sender in matching_profiles]) == "hold",
            next((tuple(sender.opt_out_when) for sender in matching_profiles if sender.opt_out_when), ()),
            _first([sender.sharing_consent_type for sender in matching_profiles]),
            next((tuple(sender.opt_in_when) for sender in matching_profiles if sender.opt_in_when), ()),
            tuple(entry for sender in reversed(matching_profiles) for entry in sender.flags),
            _first([sender.diagnosis_lists for sender in matching_profiles]),
        )


NO_PROFILES: Final = SenderProfiles()


def _matches(expected_name: str, components: Collection[str]) -> bool:
    return not expected_name or expected_name.casefold() in {
        component.strip().casefold() for component in components
    }


def _first(settings: Sequence[str]) -> str:
    return next(filter(None, settings), "")
