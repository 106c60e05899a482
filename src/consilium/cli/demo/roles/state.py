"""The demo's roles, and how far the creation of their data has progressed.

The state is saved, so that a restarted demo offers the same roles.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final, Literal

import msgspec

from consilium.runtime import files

STATE_FILE: Final = "roles.json"
STATE_BYTES_MAX: Final = 2**20
PEOPLE: Final = "people"
"""The name of the seeding step that starts the gateways and enrols the staff and patients. Every other step belongs to
an application.
"""


class Code(msgspec.Struct, frozen=True):
    """A code that a visitor can copy instead of scanning it. `label` maps a language to the code's caption."""

    label: dict[str, str]
    code: str


class RoleState(msgspec.Struct, kw_only=True):
    """A role, with the fields of `appkit.DemoRole`.

    Attributes:
        application: The application that declares the role. It is empty for the patient and the doctor.
        root: The root secret of the fictional person's wallet. It is empty until the person is enrolled.
        missing_extra: An extra of the package that the role's page needs and that is not installed.
    """

    name: str
    title: dict[str, str]
    description: dict[str, str]
    person: str
    site: int
    page: str
    application: str = ""
    root: bytes = b""
    codes: list[Code] = []
    missing_extra: str = ""


class Step(msgspec.Struct):
    """The progress of one part of the seeding."""

    status: Literal["loading", "ready", "failed"] = "loading"
    error: str = ""


class DemoState(msgspec.Struct):
    """Everything that the roles page shows.

    Attributes:
        port: The port of the roles page.
        patient_data: What the patient's browser stores, by application.
    """

    port: int = 0
    roles: dict[str, RoleState] = {}
    steps: dict[str, Step] = {}
    patient_data: dict[str, Any] = {}


def load_state(folder: Path) -> DemoState:
    """Return the saved state, or an empty one. This call blocks."""
    path = folder / STATE_FILE
    if not files.is_file(path):
        return DemoState()
    return msgspec.json.decode(files.read_bounded(path, STATE_BYTES_MAX), type=DemoState)


def save_state(folder: Path, state: DemoState) -> None:
    """Save the state in a file that only its owner can read. This call blocks."""
    files.write_atomically(folder / STATE_FILE, msgspec.json.encode(state), mode=files.SECRET_MODE)
