"""Subscription owners, and how they are authorised again after their original token expires."""

from __future__ import annotations

from dataclasses import replace
from typing import Protocol

import msgspec

from consilium.gateway.shared.core.requester import FhirRequester


class Subscriber(msgspec.Struct, frozen=True):
    """A subscribing practitioner (16 bytes) and application, optionally restricted to one patient.

    `scope` is that of the token that last wrote the subscription, and limits every notification. It is empty for
    a development token, and for a subscription of release ef180154.
    """

    practitioner: bytes
    client: str = ""
    patient: bytes | None = None
    purpose: str = ""
    scope: str = ""

    @property
    def owner(self) -> tuple[bytes, str, bytes | None]:
        """The key that identifies a subscription's owner, regardless of purpose."""
        return (self.practitioner, self.client, self.patient)


class Subscribers(Protocol):
    """Authorises subscribers. `smart.standing` implements it for SMART logins, and `dev_auth` for development."""

    async def client_of(self, token: str) -> str:
        """Return the client id to which a token was issued."""
        ...

    async def is_authorised(self, subscriber: Subscriber) -> bool:
        """Return whether the subscriber is still authorised, without asking the ledger."""
        ...

    async def reauthorise(self, subscriber: Subscriber) -> FhirRequester | None:
        """Return a current requester for the subscriber, or None if their access has ended.

        Raises:
            Refused: If their status cannot be determined.
        """
        ...


def automated_requester(requester: FhirRequester, subscriber: Subscriber) -> FhirRequester:
    """Return the requester with the subscription's purpose and patient, marked as automated for the access log."""
    return replace(
        requester, purpose=subscriber.purpose or requester.purpose, patient=subscriber.patient, automated=True
    )
