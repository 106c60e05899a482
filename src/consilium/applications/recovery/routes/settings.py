"""The table `[recovery]` of `applications.toml`."""

from __future__ import annotations

from typing import Annotated

import msgspec

Required = Annotated[str, msgspec.Meta(min_length=1)]
PortalUrl = Annotated[
    str, msgspec.Meta(pattern=r"\A(?:(?:https://[^\s/?#@]+|http://localhost(?::\d+)?)(?:/[^\s?#]*)?)?\Z")
]


class PatientLogin(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The institution's patient identity provider. `appkit.PatientProvider` describes most of the fields.

    Set `approves` to let a login approve an enrolment that another institution has started. No other member of the
    network may then accept logins from the same provider, because one stolen password would pass both checks.
    """

    issuer: Required
    client_id: Required
    claim: Required
    client_secret: str = ""
    scope: str = ""
    approves: bool = False


class SecondHospital(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """An institution that has agreed to check our patients' identity. Give `portal` if its patient login approves."""

    name: Required
    phone: str = ""
    portal: PortalUrl = ""


class Settings(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The table `[recovery]`. Reception registers patients under the identifier system `record_number_system`.

    A child's guardian is appointed at most until the last quarter day before the child reaches `age_of_majority`.
    """

    record_number_system: str = ""
    age_of_majority: Annotated[int, msgspec.Meta(ge=12, le=25)] = 18
    invitation_days: Annotated[int, msgspec.Meta(ge=1, le=30)] = 14
    patient_login: PatientLogin | None = None
    second_hospitals: tuple[SecondHospital, ...] = ()

    def __post_init__(self) -> None:
        if self.patient_login and not self.record_number_system:
            raise ValueError("`patient_login` needs `record_number_system`")

    def file_names(self) -> list[str]:
        """Return the paths of the files that a gateway on another machine needs too."""
        login = self.patient_login
        return [login.client_secret] if login and login.client_secret else []
