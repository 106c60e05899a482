"""Decide which patients the connector excludes.

It excludes patients who are on an opt-out list, who are not in the followed Group, or who opted out on the ledger.
Their records are held until the exclusion ends. Retractions of imported records are still applied.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Final

from consilium.gateway.connector.capabilities import json_of
from consilium.gateway.connector.http_client import SourceClient
from consilium.gateway.connector.members import Members, read_members
from consilium.gateway.connector.versions import Version
from consilium.ledger.errors import Refused

_NEXT: Final = re.compile(r"""rel\s*=\s*["']?[^,;]*\bnext\b""", re.IGNORECASE)
OptedOut = Callable[[Mapping[str, Any]], Awaitable[bool]]
"""Whether the person whom a Patient resource describes opted out on the ledger."""
Find = Callable[[str], Awaitable[Version | None]]


class Patients:
    """The exclusions of one server. The lists are read again at the start of each sync cycle."""

    def __init__(self, asking: SourceClient, opted_out: OptedOut) -> None:
        self._asking = asking
        self._opted_out = opted_out
        self._out = Members()
        self._members: Members | None = None
        self._excluded: dict[str, bool] = {}

    @property
    def is_restricted(self) -> bool:
        """Whether the server's lists exclude any patient."""
        return bool(self._out) or self._members is not None

    def is_opt_out_list(self, name: str) -> bool:
        """Return whether a resource is an opt-out list, which must not be imported into any chart."""
        return name in self._asking.source.opted_out

    async def read(self) -> bool:
        """Read the lists, and return whether they changed.

        Raises:
            Refused: `following.*` if a list cannot be read. The caller must then import nothing.
        """
        source, before = self._asking.source, (self._out, self._members)
        out = Members()
        for name in source.opted_out:
            out |= await self._read_list(name, is_opt_out=True)
        members = await self._read_list(source.group, is_opt_out=False) if source.group else None
        self._out, self._members = out, members
        self._excluded.clear()
        return before != (out, members)

    async def is_out(self, patient: str, resource: Version | None, find: Find) -> bool:
        """Return whether `patient` is excluded. If `resource` is None, `find` fetches the Patient."""
        members = self._members
        if patient in self._out.references:
            return True
        if members is not None and not members.identifiers and patient not in members.references:
            return True
        if patient not in self._excluded or resource is not None:
            self._excluded[patient] = await self._excludes(patient, resource or await find(patient))
        return self._excluded[patient]

    async def _excludes(self, patient: str, resource: Version | None) -> bool:
        members = self._members
        if resource is None:
            # Without the Patient, an identifier on a list can be neither ruled out nor confirmed.
            return bool(self._out.identifiers) or (members is not None and patient not in members.references)
        if self._out.may_include(resource) or (members is not None and not members.includes(resource)):
            return True
        return await self._opted_out(resource.value)

    async def _read_list(self, name: str, *, is_opt_out: bool) -> Members:
        source = self._asking.source
        answer = await self._asking.read(f"{source.base}/{name}")
        resource = json_of(answer, name.partition("/")[0])
        links = (value for header, value in answer.headers.items() if header.lower() == "link")
        if is_opt_out and (answer.status != 200 or any(map(_NEXT.search, links))):
            raise Refused("following.bad_list", f"{name}: the server returned only a part of the list")
        return read_members(resource, name, source, is_opt_out=is_opt_out)
