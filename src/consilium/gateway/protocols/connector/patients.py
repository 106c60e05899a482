"""Decide which patients the connector excludes.

It excludes patients who are on an opt-out list, who are not in the followed Group, or who opted out on the ledger.
Their records are held until the exclusion ends. Retractions of imported records are still applied.

If the connector cannot interpret an entry of an opt-out list, it stops, so that it never imports someone who may have
opted out. After a merge on the source server, the list must name the surviving patient.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Final

from consilium.gateway.protocols.connector.capabilities import json_of
from consilium.gateway.protocols.connector.http_client import SourceClient
from consilium.gateway.protocols.connector.members import Members, read_members
from consilium.gateway.protocols.connector.versions import Version
from consilium.ledger.errors import Refused

_NEXT: Final = re.compile(r"""rel\s*=\s*["']?[^,;]*\bnext\b""", re.IGNORECASE)
OptedOut = Callable[[Mapping[str, Any]], Awaitable[bool]]
"""Whether the person whom a Patient resource describes opted out on the ledger."""
Find = Callable[[str], Awaitable[Version | None]]


class Patients:
    """Decides which of a source server's patients are excluded from import. The opt-out lists and the Group are read
    again at the start of each sync cycle.
    """

    def __init__(self, client: SourceClient, opted_out: OptedOut) -> None:
        self._client = client
        self._opted_out = opted_out
        self._opt_out_members = Members()
        self._group_members: Members | None = None
        self._is_excluded_by_patient: dict[str, bool] = {}

    @property
    def is_restricted(self) -> bool:
        """Whether an opt-out list or a configured Group restricts which patients are imported."""
        return bool(self._opt_out_members) or self._group_members is not None

    @property
    def lists(self) -> tuple[Members, Members | None]:
        """The patients who have opted out, and the members of the followed Group, if there is one."""
        return self._opt_out_members, self._group_members

    def is_opt_out_list(self, reference: str) -> bool:
        """Return whether a resource is an opt-out list, which must not be imported into any chart."""
        return reference in self._client.source.opted_out

    async def read(self) -> bool:
        """Read the lists, and return whether they changed.

        Raises:
            Refused: `following.*` if a list cannot be read. The caller must then import nothing.
        """
        source, previous_lists = self._client.source, (self._opt_out_members, self._group_members)
        opt_out_members = Members()
        for list_reference in source.opted_out:
            opt_out_members |= await self._read_list(list_reference, is_opt_out=True)
        members = await self._read_list(source.group, is_opt_out=False) if source.group else None
        self._opt_out_members, self._group_members = opt_out_members, members
        self._is_excluded_by_patient.clear()
        return previous_lists != (opt_out_members, members)

    async def is_excluded(self, patient_reference: str, resource: Version | None, find_patient: Find) -> bool:
        """Return whether `patient_reference` is excluded. If `resource` is None, `find_patient` fetches the Patient."""
        members = self._group_members
        if patient_reference in self._opt_out_members.references:
            return True
        if members is not None and not members.identifiers and patient_reference not in members.references:
            return True
        if patient_reference not in self._is_excluded_by_patient or resource is not None:
            self._is_excluded_by_patient[patient_reference] = await self._excludes(
                patient_reference, resource or await find_patient(patient_reference)
            )
        return self._is_excluded_by_patient[patient_reference]

    async def _excludes(self, patient_reference: str, resource: Version | None) -> bool:
        members = self._group_members
        if resource is None:
            # Without the Patient, an identifier on a list can be neither ruled out nor confirmed.
            return bool(self._opt_out_members.identifiers) or (
                members is not None and patient_reference not in members.references
            )
        if self._opt_out_members.may_include(resource) or (
            members is not None and not members.includes(resource)
        ):
            return True
        return await self._opted_out(resource.value)

    async def _read_list(self, list_reference: str, *, is_opt_out: bool) -> Members:
        source = self._client.source
        response = await self._client.read(f"{source.base}/{list_reference}")
        resource = json_of(response, list_reference.partition("/")[0])
        links = (value for header, value in response.headers.items() if header.lower() == "link")
        if is_opt_out and (response.status != 200 or any(map(_NEXT.search, links))):
            raise Refused(
                "following.bad_list", f"{list_reference}: the server returned only a part of the list"
            )
        return read_members(resource, list_reference, source, is_opt_out=is_opt_out)
