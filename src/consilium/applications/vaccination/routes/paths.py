"""Resolve the patient that a request names."""

from __future__ import annotations

from consilium.appkit import Context, Request, RouteError
from consilium.applications.vaccination.errors import UNKNOWN_PATIENT


async def patient_in_path(context: Context, request: Request) -> bytes:
    """Return the account of the path's `id`, if the caller may see that patient. Otherwise raise a 404 error."""
    account = await context.account(f"Patient/{request.path['id']}")
    if account is None or not await context.visible([account]):
        raise RouteError(UNKNOWN_PATIENT("there is no such patient"), 404, issue="not-found")
    return account
