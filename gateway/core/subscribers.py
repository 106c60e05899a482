"""Who subscribed, and whether they may still ask: what outlives the token that a subscription came with."""

from __future__ import annotations

from dataclasses import replace
from typing import Protocol

import msgspec

from consilium.gateway.core.requester import Asker


class Subscriber(msgspec.Struct, frozen=True):
    """A practitioner (16 bytes) through an application, which may have been opened for one patient alone."""

    practitioner: bytes
    client: str = ""
    patient: bytes | None = None
    purpose: str = ""

    @property
    def owner(self) -> tuple[bytes, str, bytes | None]:
        """Whose a subscription is, for whatever purpose."""
        return (self.practitioner, self.client, self.patient)


class Subscribers(Protocol):
    """Who stands behind subscriptions. `smart.standing` knows those who log in, `trying` the one with
    whom an endpoint is tried."""

    def client_of(self, token: str) -> str:
        """The application that a token is for."""
        ...

    def stands(self, who: Subscriber) -> bool:
        """Whether nobody has let them go, as far as this endpoint knows by itself."""
        ...

    async def again(self, who: Subscriber) -> Asker | None:
        """The subscriber as somebody who asks at this moment; None where they may ask no more. Raises Refused where
        that is not known."""
        ...


def by_itself(asker: Asker, who: Subscriber) -> Asker:
    """The same, for the purpose and the patient of the subscription. The ledger logs that no hand asked."""
    return replace(asker, purpose=who.purpose or asker.purpose, patient=who.patient, automated=True)
