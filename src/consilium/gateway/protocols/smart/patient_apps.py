"""The interface through which the authorisation server uses `gateway.patient_apps`."""

from __future__ import annotations

from typing import Protocol

from aiohttp import web

from consilium.client.session import Session
from consilium.gateway.protocols.smart.store import Grant
from consilium.ledger.errors import Refused


class PatientApps(Protocol):
    """Lets patients authorise applications, each of which reads as a guest of its patient."""

    def routes(self) -> list[web.RouteDef]:
        """Return the routes of the approval flow."""

    async def begin(self, parameters: dict[str, str], browser: str) -> str:
        """Store a valid authorisation request, and return the URL at which the patient decides on it."""

    async def session(self, grant: Grant) -> Session | None:
        """Return the ledger session with which a patient's application reads. If the ledger has ended its access,
        revoke the grant and return None.
        """


class NoPatientApps:
    """The `PatientApps` of a server that offers no login for patients."""

    def routes(self) -> list[web.RouteDef]:
        """Return no routes."""
        return []

    async def begin(self, parameters: dict[str, str], browser: str) -> str:
        """Raise Refused `smart.no_login`."""
        raise Refused("smart.no_login")

    async def session(self, grant: Grant) -> Session | None:
        """Return None, because this server has no sessions for patients' applications."""
        return None
