"""The implementation of `appkit.demo_network.DemoNetwork`, which documents its members."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import count, islice
from pathlib import Path
from typing import Any

from consilium.appkit.demo_network import DemoPatient, DemoSite, DemoStaff
from consilium.cli.demo.roles.institutions import Institution
from consilium.cli.demo.roles.state import Code, DemoState
from consilium.client.events import wait_until_visible
from consilium.client.session import Session
from consilium.database import Database


@dataclass(frozen=True, slots=True)
class ApplicationView:
    """The demo network as one application sees it.

    Each application has its own view, and the views share every field except `application`.
    """

    state: DemoState
    institutions: Sequence[Institution]
    chart_size: int
    application: str = ""
    patients: list[DemoPatient] = field(default_factory=list)
    shared: dict[str, Any] = field(default_factory=dict)
    staff_by_role: dict[str, DemoStaff] = field(default_factory=dict)
    finished: dict[str, asyncio.Event] = field(default_factory=dict)
    patient_numbers: Iterator[int] = field(default_factory=count)

    def session(self, site: DemoSite) -> Session:
        """Return an institution's session."""
        return self.institutions[site].session

    def database(self, site: DemoSite) -> Database:
        """Return an institution's database."""
        return self.institutions[site].database

    def folder(self, site: DemoSite) -> Path:
        """Return the folder of an institution's node."""
        return self.institutions[site].node.path

    def gateway_url(self, site: DemoSite) -> str:
        """Return the origin of an institution's gateway."""
        return self.institutions[site].gateway_url

    def staff(self, role: str) -> DemoStaff:
        """Return the fictional staff member who plays a demo role."""
        return self.staff_by_role[role]

    async def grant(self, role: str, *staff_roles: str) -> None:
        """Give additional staff roles (permissions) to the person who plays a demo role."""
        person = self.staff(role)
        await self.institutions[person.site].grant(person.wallet.identity, staff_roles)

    async def add_patients(self, site: DemoSite, count: int) -> Sequence[DemoPatient]:
        """Register `count` more fictional patients at a demo institution."""
        return await self.institutions[site].admit(list(islice(self.patient_numbers, count)), self.chart_size)

    async def configure(self, site: DemoSite, settings: Mapping[str, Any]) -> None:
        """Write the application's settings."""
        await self.institutions[site].configure(self.application, settings)

    async def request(
        self, role: str, method: str, path: str, body: Any = None, content_type: str = "application/json"
    ) -> Any:
        """Send a gateway request as the person who plays a demo role.

        The request waits until the gateway's node has applied everything that the sessions have written.
        """
        person = self.staff(role)
        institution = self.institutions[person.site]
        await wait_until_visible(institution.session.rpc)
        return await institution.client(person.name).request(method, path, body, content_type)

    async def wait_for(self, application: str) -> bool:
        """Wait until another application has created its demo data, and return whether it succeeded."""
        if application not in self.finished:
            return False
        await self.finished[application].wait()
        return self.state.steps[application].status == "ready"

    def keep(self, value: Any) -> None:
        """Set the data that this application stores in the demo patient's browser."""
        self.state.patient_data[self.application] = value

    def show_code(self, role: str, label: Mapping[str, str], code: str) -> None:
        """Show a code that a visitor can copy in a role's entry on the demo's roles page, if the demo has that role."""
        if role in self.state.roles:
            self.state.roles[role].codes.append(Code(dict(label), code))

    def require_extra(self, role: str, extra: str) -> None:
        """Record that a demo role needs an optional package extra that is not installed."""
        self.state.roles[role].missing_extra = extra
