"""What the gateway provides to the handler of an application's route (`appkit.routes`)."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol

if TYPE_CHECKING:
    from consilium.appkit.patient_logins import PatientLogins
    from consilium.appkit.patient_registry import PatientRegistry
    from consilium.appkit.person_chart import PersonChart
    from consilium.appkit.staff_actions import Desk
    from consilium.client.linking.person import Person
    from consilium.client.rpc import Committed
    from consilium.client.session import Keep, Session
    from consilium.database import Database


@dataclass(frozen=True, slots=True)
class Caller:
    """The authenticated sender of a request.

    Attributes:
        person: The ledger id of the person who logged in, or of the practitioner responsible for a backend service.
        client: The SMART client's id.
        session: Signs as that person with a session key, which is not the person's own key.
        permissions: The caller's permissions in this application, without the application's prefix.
        patient: The only patient whom the token covers, if it is limited to one.
        purpose: The request's purpose of use code.
        application: The ledger id of the SMART client, which the access log names.
    """

    person: bytes
    name: str
    client: str
    session: Session
    permissions: frozenset[str]
    is_service: bool = False
    patient: bytes | None = None
    purpose: str = "TREAT"
    application: bytes | None = None


class JobContext(Protocol):
    """The institution's resources, which background jobs and request handlers both receive."""

    @property
    def session(self) -> Session:
        """The institution's session."""

    @property
    def database(self) -> Database:
        """The institution's database."""

    @property
    def folder(self) -> Path:
        """The gateway's folder, against which paths in `settings` are resolved. Keep no state in it."""

    @property
    def base_url(self) -> str:
        """The public URL of the application's routes, such as `https://host/apps/claims`."""

    @property
    def fhir_url(self) -> str:
        """The public URL of the FHIR endpoint, such as `https://host/fhir`."""

    @property
    def portal_url(self) -> str:
        """The public URL of the patients' portal, ending in a slash, or an empty string if none is known."""

    @property
    def settings(self) -> Any:
        """The operator's settings as the type `Routes.settings`, or None if the application declares none."""

    @property
    def state(self) -> dict[str, Any]:
        """The application's memory in this gateway process, for caches and events. Other gateways have their own."""

    @property
    def patient_logins(self) -> PatientLogins:
        """The client for patients' logins. Raises Refused `smart.no_login` under `gateway start --try`."""

    def institution_name(self, institution: bytes) -> str:
        """Return the name of one of the network's institutions, or an empty string if it is unknown."""

    async def person(self, patient: bytes) -> Person:
        """Return the person who has an account. A route gets only those other accounts that are `visible`.

        Data stays under its own account, so read each of `person.merged`, and apply a restriction to each of
        `person.accounts`. A patient's own application gets no other account.
        """

    async def person_chart(self, patient: bytes, *types: str) -> PersonChart:
        """Return the records of some types in a patient's account and linked accounts, and say what may be missing.

        A request reads as its caller, and a job as the institution. The ledger logs the read. Raises Refused
        `gateway.denied` or `gateway.unreachable`.
        """

    async def restrict(self, *references: str) -> None:
        """Give the category `restricted` to filed records, such as `Communication/9f…`, within a few seconds.

        Their earlier versions are then protected too. Raises Refused `transaction.postponed` while one is still being
        recorded.
        """

    async def search_public(
        self, resources: Sequence[Mapping[str, Any]], kind: str, query: Mapping[str, Sequence[str]], base: str
    ) -> dict[str, Any]:
        """Run a FHIR search for the type `kind` over valid resources that concern no patient.

        Returns one page as a Bundle whose URLs begin with `base`. Raises Refused `search.*`.
        """


class Context(JobContext, Protocol):
    """The context of one request. In a public route, `caller` and the methods raise Refused `gateway.unauthorised`."""

    @property
    def caller(self) -> Caller:
        """The sender of the request."""

    @property
    def desk(self) -> Desk:
        """This request's context, in the form that a staff action receives."""

    @property
    def registry(self) -> PatientRegistry:
        """The institution's register of patients, in which reception finds matches and corrects details."""

    @property
    def idempotency_key(self) -> str:
        """A name for this request (32 hex digits) that is the same in each retry with the same `Idempotency-Key`.

        It is random if the client sent no key. Different callers never share one.
        """

    def stable_secret(self, name: str) -> bytes:
        """Return 32 unpredictable bytes that are the same in each retry. Derive new ids and keys from them."""

    async def once[T](self, step: str, perform: Callable[[Keep], Awaitable[T]]) -> T | Committed:
        """Submit one ledger transaction through the outbox, so that it takes effect once across all retries.

        `perform` must pass its argument on as `keep=`. If an earlier attempt's transaction for this `step` has
        committed, `perform` is not called and the result is that transaction's `Committed`.
        """

    async def account(self, reference: str | Mapping[str, Any]) -> bytes | None:
        """Return a patient's account, or None unless exactly one matches.

        The argument is a FHIR Reference, or a text: `Patient/<id>`, an id, `<system>|<value>`, or a record number. An
        id may be one that the calling system assigned.
        """

    async def names(self, accounts: Collection[bytes]) -> dict[bytes, str]:
        """Return the names of the institution's patients. Unknown patients and those not `visible` are left out."""

    async def birth_date(self, account: bytes) -> str | None:
        """Return a patient's FHIR birth date, "" if none is recorded, or None if the patient is unknown or hidden."""

    async def visible(self, accounts: Collection[bytes], *, completely: bool = False) -> set[bytes]:
        """Return the patients whom a list may show: those who are not erased and have not denied the caller.

        Use `completely` for unclassified data. It also drops patients who withhold only some categories.
        """

    async def withheld_categories(
        self, accounts: Collection[bytes], resource_type: str | None = None
    ) -> dict[bytes, frozenset[int]]:
        """Return the sensitivity categories that the caller may not see, for each patient who has any.

        They are those that the patient has denied to the caller or has not shared with the calling app, and those in
        which the caller's roles may not read `resource_type`. `sensitivity.readable` applies them to a list.
        """

    async def chart(self, patient: bytes, *types: str, permitted_only: bool = False) -> list[dict[str, Any]]:
        """Return a chart's current resources of the given types, as far as the caller may read them.

        The ledger logs the access. Raises Refused `gateway.denied`, or `gateway.out_of_scope` if the token has no
        SMART scope to read one of the types.

        The patient sees a refused read as a request for consent. With `permitted_only`, the gateway requests nothing
        that the ledger would refuse.
        """

    async def report_alive(self, patient: bytes, occasion: bytes) -> None:
        """Open a review item, because the caller has confirmed that a patient who is recorded as dead is present.

        The same `occasion`, such as a visit's id, opens only one item.
        """

    async def file(self, *resources: Mapping[str, Any]) -> list[str]:
        """File FHIR resources as `filing.file` does, and return their references in the charts.

        The caller needs no SMART scope for their types. If none of them must wait for a batch, the caller is their
        recorder on the ledger, and an invalid resource raises Refused `bundle.*`.
        """
