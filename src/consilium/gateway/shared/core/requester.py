"""The authenticated requester: a staff member who calls the FHIR endpoint through an application."""

from __future__ import annotations

import hashlib
from dataclasses import dataclass, field, replace
from typing import Any, Final, Protocol

from consilium.appkit.policy.access import UNLIMITED, Access
from consilium.client.session import Session
from consilium.formats.terminology import MEDICATIONS

TREATMENT: Final = "TREAT"
PORTAL: Final = "consilium-portal"
"""The client id of the node's portal, which is registered automatically."""
NETWORK_BYTES: Final = 16
"""The length of the prefix that names the network of a foreign patient (`gateway.shared.charts.foreign`)."""
_MEDICATION_STATE_TYPES: Final = frozenset({"Medication", "MedicationRequest", "MedicationStatement"})
"""The types that decide a medication's state. A chart that is opened for any medication type also has these."""


class Scopes(Protocol):
    """The SMART v2 scopes granted to an application."""

    @property
    def restrictions(self) -> tuple[str, ...]:
        """A comparable description of the granular scopes. It is empty if there are none."""
        ...

    def restricts(self, resource_type: str) -> bool:
        """Return whether granular scopes limit reading or searching to some resources of a type."""
        ...

    def covers(self, entry: Any) -> bool:
        """Return whether the granular scopes allow a chart's entry."""
        ...

    def may(self, interaction: str, resource_type: str) -> bool:
        """Return whether the scopes allow an interaction (`c`, `r`, `u`, `d` or `s`) on a resource type."""
        ...

    def narrowed_to(self, scope: str) -> Scopes | None:
        """Parse a scope string. Return None if its scopes allow reading anything that these scopes do not.

        An empty string means that the scopes are unknown. It gives None only if these scopes are granular.
        """
        ...


class UnrestrictedScopes:
    """`Scopes` that allow every interaction."""

    restrictions: tuple[str, ...] = ()

    def restricts(self, resource_type: str) -> bool:
        """Return False, because no granular scope limits any resource type."""
        return False

    def covers(self, entry: Any) -> bool:
        """Return True, because these scopes cover every entry."""
        return True

    def may(self, interaction: str, resource_type: str) -> bool:
        """Return True, because these scopes allow every interaction."""
        return True

    def narrowed_to(self, scope: str) -> Scopes | None:
        """Return these scopes unchanged, because they do not limit any other scopes."""
        return self

    def __str__(self) -> str:
        return ""


def is_foreign(patient: bytes) -> bool:
    """Return whether a chart's id is that of another network's patient."""
    return len(patient) == 2 * NETWORK_BYTES


def sender_of(client_id: str) -> bytes:
    """Derive a SMART client's 16-byte sender id, which is the namespace of the resource ids that the client assigns."""
    return hashlib.sha256(f"client {client_id}".encode()).digest()[:16]


@dataclass(frozen=True, slots=True)
class FhirRequester:
    """The practitioner, application and purpose behind a request.

    Attributes:
        session: Signs as the practitioner, using the node's token, so that the ledger logs the person.
        patient: The only patient whom the token covers, or None if it is not restricted.
        application: The application's identity on the ledger.
        automated: Whether software made the request without a user's action.
        name: The practitioner's display name.
        purposes: The purposes that a request may state instead of `purpose`.
        client: The application's SMART client id, or empty for a development token.
        is_patient_app: Whether the patient authorised the application. `session` then signs as the patient's guest.
        outcome_as_tag: Whether search results carry the outcome in `Bundle.meta.tag` instead of an entry.
        is_service: Whether it is a registered backend service. `session` then signs as its responsible person.
        strict_search: Whether searches follow PDQm's rules, and FHIR's rule for unsupported modifiers.
        access: What the practitioner's roles allow for this purpose. The gate sets it.
        registered_scopes: The scopes that the application's tokens can have.
        searched_types: The only resource types that the caller needs from a chart, or none if it needs all.
        accepts_excerpt: Whether the caller follows no reference to another type, like a worklist. Custodians then
            send only the `searched_types`.
        accepts_incomplete: Whether the caller prefers a chart that is still loading to waiting for the whole.
        permitted_only: Whether opening a chart requests nothing that the ledger would refuse.
        stated_reason: The request's `Access-Reason` header, not yet decoded.
        subscription_reason: In strict mode, the reason of the subscription for which the chart is read.
        is_locating: Whether the caller opens a chart only to look for an id. The chart then does not become one of the
            requester's open charts, which would show whose record a forbidden id names, until the caller keeps it.
        other_accounts: The launch patient's merged and linked accounts, which a clinician's token also covers.
    """

    session: Session
    purpose: str = TREATMENT
    scopes: Scopes = field(default_factory=UnrestrictedScopes)
    patient: bytes | None = None
    application: bytes | None = None
    automated: bool = False
    name: str = ""
    purposes: tuple[str, ...] = ()
    client: str = ""
    is_patient_app: bool = False
    outcome_as_tag: bool = False
    is_service: bool = False
    strict_search: bool = False
    access: Access = UNLIMITED
    registered_scopes: Scopes = field(default_factory=UnrestrictedScopes)
    searched_types: frozenset[str] = frozenset()
    accepts_excerpt: bool = False
    accepts_incomplete: bool = False
    permitted_only: bool = False
    stated_reason: str = field(default="", repr=False)
    subscription_reason: str = field(default="", repr=False)
    other_accounts: frozenset[bytes] = frozenset()
    is_locating: bool = False

    def __post_init__(self) -> None:
        if not self.searched_types.isdisjoint(MEDICATIONS):
            object.__setattr__(self, "searched_types", self.searched_types | _MEDICATION_STATE_TYPES)

    def for_locating(self) -> FhirRequester:
        """Return this requester for a chart that may not show them the id that they have asked for."""
        return replace(self, is_locating=True)

    def for_excerpt(self, *resource_types: str) -> FhirRequester:
        """Return this requester for a row of a list, which needs only these types and the Patient."""
        return replace(self, searched_types=frozenset({"Patient", *resource_types}), accepts_excerpt=True)

    @property
    def is_development_token(self) -> bool:
        """Whether the request carries the token of a gateway that has no logins."""
        return not self.client and isinstance(self.scopes, UnrestrictedScopes)

    @property
    def sender(self) -> bytes:
        """The 16-byte sender id, which is the namespace of client-assigned resource ids. It identifies the application,
        or else the practitioner.
        """
        if self.client:
            return sender_of(self.client)
        return self.application or self.session.identity

    @property
    def cache_key(self) -> tuple[bytes, str, bytes | None]:
        """The cache key for open charts: practitioner, purpose and application. Roles change how a chart is read, so a
        requester whom they limit has another key.
        """
        purpose = self.purpose
        if not self.access.is_unlimited:
            purpose += " classified" if self.access.reads_sensitive_records else " general"
        return (self.session.identity, purpose, self.application)
