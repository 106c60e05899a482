"""Derive the steps and the state of a referral, or of an order to a laboratory, from the records of its two parties.

For example, the sender's ServiceRequest and the recipient's accepted Task give the steps `sent` and `accepted`. The
sender, the recipient and the patient all see the result of `progress_of`.

Source: FHIR R4 workflow-management.html, task.html#statemachine.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import Any, Final, Literal, NamedTuple

import msgspec

from consilium.formats.fhir import answers, orders
from consilium.formats.fhir.display import concept_text, mapping
from consilium.formats.fhir.values import codes, parts, text

Resource = Mapping[str, Any]
Kind = Literal["request", "letter", "cancellation", "task", "appointment", "reply"]
State = Literal[
    "waiting", "sent", "accepted", "booked", "on-hold", "replied", "completed", "declined", "cancelled"
]

OPEN_STATES: Final = ("waiting", "sent", "accepted", "booked", "on-hold")
WITHDRAWN: Final = "entered-in-error"
TEXT_CHARS_MAX: Final = 1_000
LINKS_MAX: Final = 16
DOCUMENT_TYPES: Final = ("Composition", "DocumentReference")
RESULT_TYPES: Final = ("DiagnosticReport", "Observation")
_UNFINISHED_RESULT_STATUSES: Final = ("partial", "preliminary")
_IDENTITY_SYSTEM: Final = "urn:consilium:identity"
_ORGANIZATION: Final = re.compile(r"(?:.*/)?Organization/([0-9a-f]{32})")
_LEDGER_ID: Final = re.compile(r"[0-9a-f]{32}")
_STEPS: Final[Mapping[Kind, Mapping[str, str]]] = {
    "request": {
        **dict.fromkeys(("revoked", WITHDRAWN), "cancelled"),
        "active": "sent",
        "on-hold": "on-hold",
        "completed": "completed",
    },
    "letter": {},
    "cancellation": {"cancelled": "cancelled"},
    "task": {
        **dict.fromkeys(("accepted", "ready"), "accepted"),
        **dict.fromkeys(("rejected", "failed", "cancelled"), "declined"),
        "received": "received",
        "in-progress": "started",
        "on-hold": "on-hold",
        "completed": "completed",
    },
    "appointment": {
        **dict.fromkeys(("booked", "arrived", "checked-in", "fulfilled"), "booked"),
        "cancelled": "unbooked",
        "noshow": "missed",
    },
    "reply": answers.OUTCOME_OF_STATUS,
}


class Version(msgspec.Struct, frozen=True):
    """What one version of one record says about a referral.

    Attributes:
        resource: The ledger id of the record's first version, which is also its id in FHIR.
        number: The position among the resource's versions.
        time_ms: When the version reached the ledger.
        reason: Why the sender asks or cancels, or why the recipient declines.
        start: An appointment's FHIR instant.
        is_addressed: Whether a request names this referral's recipient as its performer.
        letters: A request's references to its letters, or a Task's references to its outputs.
        addresses: The references by which the author's other records can name this one.
        account: The patient's linked or merged account that has the record, if it is not the referral's own.
        test_codes: The system and code of each coding of a request's test.
        is_other_test: Whether the recipient's copy of the order names another test, such as one of a panel's.
    """

    record: bytes
    resource: bytes
    number: int
    time_ms: int
    is_sensitive: bool
    kind: Kind = "request"
    resource_type: str = "ServiceRequest"
    status: str = ""
    title: str = ""
    reason: str = ""
    start: str = ""
    priority: str = ""
    service: str = ""
    requester: str = ""
    is_addressed: bool = False
    is_referral: bool = False
    order_numbers: tuple[tuple[str, str], ...] = ()
    letters: tuple[str, ...] = ()
    addresses: tuple[str, ...] = ()
    account: bytes = b""
    test_codes: tuple[tuple[str, str], ...] = ()
    is_other_test: bool = False


class Step(NamedTuple):
    """Something that a party did, such as `accepted`, and the record that says so."""

    name: str
    version: Version


class Progress(NamedTuple):
    """A referral's state. `request` is the newest version of its request, and `booking` its latest standing booking."""

    state: State
    request: Version
    steps: list[Step]
    letters: list[Version]
    booking: Version | None


def recipients_of(request: Resource) -> list[bytes]:
    """Return the ledger ids that an order names as its performers. The caller checks that they are members."""
    if not text(request.get("intent")).endswith("order") or request.get("doNotPerform"):
        return []
    return list(dict.fromkeys(_performer_ids(request)))[:LINKS_MAX]


def kind_of(resource: Resource, *, is_by_sender: bool, is_by_recipient: bool) -> Kind | None:
    """Return the part that a record can play. An institution that refers to itself is both parties."""
    resource_type = resource.get("resourceType")
    if resource_type == "ServiceRequest":
        # The recipient's own copy of the order says how its work stands, as a Task does.
        return "request" if is_by_sender else "task" if is_by_recipient else None
    if resource_type in DOCUMENT_TYPES and is_by_sender:
        is_letter = orders.is_referral_letter(resource) or not orders.order_links(resource)
        return "letter" if is_letter or not is_by_recipient else "reply"
    if resource_type == "Task" and is_by_sender:
        return "cancellation" if resource.get("status") == "cancelled" or not is_by_recipient else "task"
    kinds: dict[Any, Kind] = {"Task": "task", "Appointment": "appointment"}
    kinds |= dict.fromkeys((*DOCUMENT_TYPES, *RESULT_TYPES), "reply")
    return kinds.get(resource_type) if is_by_recipient else None


def is_copy(order: Resource, references: Collection[str], order_numbers: Collection[tuple[str, str]]) -> bool:
    """Return whether a performer's ServiceRequest stands for the request, and is not a further test that it caused."""
    if order.get("intent") == "filler-order":
        return orders.names_order(order, references, order_numbers)
    return not orders.identifier_pairs(order).isdisjoint(order_numbers)


def is_other_test(order: Resource, versions: Iterable[Version]) -> bool:
    """Return whether a performer's order and the request share a code system, but none of its codes."""
    requested_codes = {coding for version in versions for coding in version.test_codes}
    performed_codes = _test_codes(order)
    requested_systems = {system for system, _ in requested_codes}
    is_comparable = any(system in requested_systems for system, _ in performed_codes)
    return is_comparable and requested_codes.isdisjoint(performed_codes)


def _test_codes(order: Resource) -> tuple[tuple[str, str], ...]:
    codings = sorted((_short(system), _short(code)) for system, code in codes(order.get("code")) if code)
    return tuple(codings[:LINKS_MAX])


def with_content(version: Version, resource: Resource, recipient: bytes, *, is_deleted: bool) -> Version:
    """Add what a record says to a version that has only its kind and its data from the ledger."""
    reasons = [concept_text(resource.get(name)) for name in ("statusReason", "cancelationReason")]
    version = msgspec.structs.replace(
        version,
        resource_type=resource["resourceType"],
        status=WITHDRAWN if is_deleted else answers.status_of(resource),
        title=_short(answers.title_of(resource)),
        reason=_short(max(reasons)),
        start=text(resource.get("start")),
        letters=answers.outputs_of(resource) if version.kind == "task" else (),
    )
    if version.kind != "request":
        return version
    services = (
        link
        for link in parts(resource.get("performer"))
        if "HealthcareService" in text(link.get("type")) + text(link.get("reference"))
    )
    letters = (text(link.get("reference")) for link in parts(resource.get("supportingInfo")))
    return msgspec.structs.replace(
        version,
        reason=_short("; ".join(map(concept_text, parts(resource.get("reasonCode"))))),
        priority=text(resource.get("priority")),
        service=_short(text(next(services, {}).get("display"))),
        requester=_short(text(mapping(resource.get("requester")).get("display"))),
        is_addressed=recipient in recipients_of(resource),
        is_referral=orders.is_referral(resource),
        order_numbers=tuple(sorted(orders.order_numbers_of(resource)))[-2 * LINKS_MAX :],
        letters=tuple(filter(None, letters))[:LINKS_MAX],
        test_codes=_test_codes(resource),
    )


def with_focus(resource: Resource) -> Resource:
    """Return a resource whose `basedOn` also has a Task's `focus`, because either can name the request."""
    return {**resource, "basedOn": [*parts(resource.get("basedOn")), *parts(resource.get("focus"))]}


def progress_of(versions: Iterable[Version], *, is_waiting: bool = False) -> Progress | None:
    """Return a referral's steps and state, or None if no request was ever sent to its recipient.

    `is_waiting` says that the patient has not yet let the recipient read the request.
    """
    ordered = sorted(versions, key=lambda version: (version.time_ms, version.number, version.record))
    newest = {version.resource: version for version in ordered}
    requests = [version for version in ordered if version.kind == "request"]
    request_steps = list(_request_steps(requests))
    if not request_steps:
        return None
    standing = [
        version
        for version in ordered
        if version.kind != "request" and newest[version.resource].status not in (WITHDRAWN, "superseded")
    ]
    copies = [
        version for version in standing if (version.kind, version.resource_type) == ("task", "ServiceRequest")
    ]
    is_refused = _is_wholly_cancelled(
        [newest[version.resource] for version in copies],
        [newest[version.resource] for version in standing if version.kind == "reply"],
    )
    step_names = {version: _STEPS[version.kind].get(version.status) for version in standing}
    step_names |= {
        version: "declined" if is_refused and version.status == "revoked" else None for version in copies
    }
    other_steps = [Step(name, version) for version, name in step_names.items() if name]
    current_steps = [step for step in other_steps if newest[step.version.resource] is step.version]
    outcome = answers.outcome_of(
        [
            answers.Answer(version.record, version.resource_type, version.title, version.status)
            for _, version in current_steps
            if version.kind == "reply"
        ]
    )
    # One result that is final or cancelled is only progress while the order as a whole is not.
    other_steps = [
        Step("started", step.version) if step.version.kind == "reply" and step.name != outcome else step
        for step in other_steps
    ]
    if any(step.name == "replied" for step in other_steps):
        other_steps = [step for step in other_steps if step.name != "completed"]
    bookings = [step.version for step in current_steps if step.name == "booked"]
    state = _state(request_steps[-1].name, current_steps, outcome)
    return Progress(
        "waiting" if is_waiting and state == "sent" else state,
        next(
            version for version in reversed(requests) if version.is_addressed and version.status != WITHDRAWN
        ),
        _without_repeats(sorted([*request_steps, *other_steps], key=lambda step: step.version.time_ms)),
        [version for version in standing if version.kind == "letter" and newest[version.resource] is version],
        bookings[-1] if bookings else None,
    )


def _is_wholly_cancelled(copies: Sequence[Version], replies: Sequence[Version]) -> bool:
    """Return whether the performer's copies cancel all of an order, and not only one of its tests."""
    return (
        all(copy.status == "revoked" for copy in copies)
        and not all(copy.is_other_test for copy in copies)
        and not any(reply.status in _UNFINISHED_RESULT_STATUSES for reply in replies)
    )


def _request_steps(requests: Sequence[Version]) -> Iterator[Step]:
    """Yield the sender's steps. Naming another performer cancels the request for this recipient."""
    previous_name, previous_content = "", ("", "", "", "")
    for request in requests:
        name = _STEPS["request"].get(request.status) if request.is_addressed else "cancelled"
        content = (request.title, request.priority, request.reason, request.service)
        if name is None or (not previous_name and name != "sent"):
            continue
        if name != previous_name:
            yield Step(name, request)
        elif name == "sent" and content != previous_content:
            yield Step("changed", request)
        previous_name, previous_content = name, content


def _state(request_step: str, current_steps: Sequence[Step], outcome: answers.Outcome) -> State:
    """Return the state from the sender's last step, and from the steps of the other records' newest versions."""
    names = {step.name for step in current_steps}
    task_names = [step.name for step in current_steps if step.version.kind == "task"]
    last_names = (request_step, *task_names[-1:])
    conditions: list[tuple[State, bool]] = [
        ("replied", outcome == "replied"),
        ("cancelled", "cancelled" in (request_step, *names)),
        ("declined", "declined" in (*last_names, outcome)),
        ("completed", "completed" in last_names and outcome != "started"),
        ("on-hold", "on-hold" in last_names),
        ("booked", "booked" in names),
        ("accepted", not names.isdisjoint(("accepted", "started", "unbooked", "missed"))),
    ]
    return next((state for state, applies in conditions if applies), "sent")


def _without_repeats(steps: Sequence[Step]) -> list[Step]:
    """Drop a step that repeats the one before it. Each further document or report is a step of its own."""

    def meaning(step: Step) -> tuple[object, ...]:
        version = step.version
        is_distinct = step.name == "changed" or (
            step.name == "replied" and version.resource_type != "Observation"
        )
        return step.name, version.start, is_distinct and version.record

    return [
        step for index, step in enumerate(steps) if not index or meaning(step) != meaning(steps[index - 1])
    ]


def _performer_ids(request: Resource) -> Iterator[bytes]:
    for link in parts(request.get("performer")):
        identifier = mapping(link.get("identifier"))
        if match := _ORGANIZATION.fullmatch(text(link.get("reference"))):
            yield bytes.fromhex(match[1])
        elif identifier.get("system") == _IDENTITY_SYSTEM and _LEDGER_ID.fullmatch(
            text(identifier.get("value"))
        ):
            yield bytes.fromhex(identifier["value"])


def _short(phrase: str) -> str:
    return phrase if len(phrase) <= TEXT_CHARS_MAX else phrase[: TEXT_CHARS_MAX - 1] + "…"
