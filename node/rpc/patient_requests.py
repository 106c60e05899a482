"""The RPC methods for uploads, correction requests and notifications."""

from __future__ import annotations

from typing import Any, Final

from consilium.client.rpc import patient_requests as calls
from consilium.node.rpc.dispatch import Context, Method


def _method(name: str, summary: str) -> Method:
    async def handler(context: Context, params: calls.SignedRequest) -> Any:
        return await context.api.patient_request(name, params)

    return Method(name, summary, calls.SignedRequest, handler)


ROWS: Final = (
    _method(calls.UPLOAD, "Store the envelope of a patient-supplied record."),
    _method(calls.REQUEST_CORRECTION, "Ask the institution to correct one of its records."),
    _method(calls.LIST_CORRECTIONS, "List a patient's correction requests, with their answers."),
    _method(
        calls.CONFIGURE_NOTIFICATIONS, "Show or change a patient's push subscriptions and email address."
    ),
    _method(calls.NOTIFY, "Notify a patient of an update in the portal. An institution signs this call."),
    _method(
        calls.NOTIFY_MEMBER, "Tell this member that some records concern it. Another member signs this call."
    ),
)
"""Rows of `methods.METHODS`."""
