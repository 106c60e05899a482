"""The checks and the audit entry that the staff's routes for sharing have in common."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from typing import Final

from aiohttp import web

from consilium.gateway.protocols.audit.events import REVIEW, Activity
from consilium.gateway.protocols.audit.trail import AuditTrail
from consilium.gateway.protocols.ihe.directory import PatientDirectory
from consilium.gateway.protocols.rest.authentication import TokenResolver
from consilium.gateway.shared.core import request_facts
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate.gate import Gate
from consilium.gateway.shared.gate.token_limits import require_scope
from consilium.gateway.workflows.staff.routes import person
from consilium.ledger.errors import Refused

ACCOUNT_PATTERN: Final = "[0-9a-f]{32}"


@dataclass(frozen=True, slots=True)
class StaffAccess:
    """Decides for which patients a staff member may act. The route's class decides which roles may call it."""

    token_resolver: TokenResolver
    directory: PatientDirectory
    gate: Gate
    audit: AuditTrail | None

    async def authenticate(self, request: web.Request) -> FhirRequester:
        """Return the staff member. Raises Refused `gateway.out_of_scope`, and as `person`."""
        requester = await person(request, self.token_resolver)
        require_scope(requester, "s", "Patient")
        return requester

    async def require_patient(
        self, requester: FhirRequester, account: bytes, other_accounts: Collection[bytes] = ()
    ) -> None:
        """Raise Refused `gateway.denied` for an unknown, erased or blocking patient, without saying which applies.

        `other_accounts` are other providers' accounts, in which a block counts too.
        """
        if not await self.directory.own_accounts(requester, [account]) or await self.gate.limited_patients(
            requester, [account, *other_accounts]
        ):
            request_facts.report_access(hidden=[account])
            raise Refused("gateway.denied")
        request_facts.report(patients=[account])

    async def record(self, requester: FhirRequester, description: str, account: bytes) -> None:
        """Add a staff member's decision to the audit log."""
        if self.audit is not None:
            await self.audit.record(
                Activity(REVIEW, description, person=requester.session.identity, patients=[account])
            )


def staff_name(requester: FhirRequester) -> str:
    """Return the name under which a form or a review names a staff member."""
    return requester.name or requester.session.identity.hex()
