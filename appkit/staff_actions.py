"""What staff do with an application in the name of their institution, at a page that the application brings.

The institution's key never leaves its own machine. So the page asks the FHIR endpoint, which knows who is logged in,
and has the application act with the institution's session. An application with such acts has a file `staff.py`:

    ACTS = {"fill": Act(Filling, fill)}                     # POST /staff/desk/<application>/fill

Each takes what was asked, as JSON of that type, and answers what can be written as JSON.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from consilium.client.session import Session


@dataclass(frozen=True, slots=True)
class Desk:
    """Where somebody acts: `session` is the institution's, `person` who is logged in there. `folder` is the node's."""

    session: Session
    person: bytes
    folder: Path


class Act(NamedTuple):
    """One thing that staff do. It says itself who may."""

    asked: type[msgspec.Struct]
    perform: Callable[[Desk, Any], Awaitable[Any]]


Desks = Mapping[str, Mapping[str, Act]]
"""The acts of each application, by their names."""
