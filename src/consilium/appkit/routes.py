"""The HTTP routes that an application declares, and that the gateway serves behind its logins and authorization gate.

The manifest's `routes` names a module whose `ROUTES` lists them (docs/reference/application-routes.md):

    ROUTES = Routes(
        permissions={"submit": "Submit claims."},
        roles={"billing-clerk": Role("Billing clerk", ("submit",))},
        routes=(
            FhirOperation("Claim/$submit", submit, "submit", "Submit a claim."),       # POST /fhir/Claim/$submit
            Route("GET", "claims/{id}", read, "submit", "Read a claim."),              # GET /apps/<name>/claims/7
        ),
    )
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field
from typing import TYPE_CHECKING, Any, Final, Literal, TypeAlias

import msgspec

from consilium.appkit.policy.operations import OperationClass
from consilium.appkit.route_context import Context, JobContext
from consilium.appkit.task_feed import InboxFeed, TaskFeed
from consilium.ledger.errors import Refused

if TYPE_CHECKING:
    from consilium.appkit.person_chart import PersonChart
    from consilium.database import DatabaseTransaction
    from consilium.formats.decision_support import Card

PUBLIC: Final = "<public>"
"""The permission value that marks a route as needing no access token.

The route must be a GET that reveals nothing about a patient, unless it declares its own `authentication`.
"""
BODY_BYTES_DEFAULT: Final = 1024 * 1024
BODY_BYTES_MAX: Final = 64 * 1024 * 1024
TIMEOUT_DEFAULT_S: Final = 60.0
TIMEOUT_MAX_S: Final = 600.0

_NAME: Final = re.compile(r"[a-z][a-z0-9-]{0,31}")
_SEGMENT: Final = r"(?:[A-Za-z0-9._~$-]|\{[a-z_]+\})+"
_PATH: Final = re.compile(rf"{_SEGMENT}(?:/{_SEGMENT})*")
_OPERATION: Final = re.compile(r"(?:[A-Z][A-Za-z]+/(?:\{id\}/)?)?\$[a-z][a-z0-9-]*")


@dataclass(frozen=True, slots=True)
class Request:
    """A request that has passed authentication, the permission check and the route's size limit.

    Attributes:
        path: The path parameters, percent-decoded. The `id` of a `Patient/{id}/$…` operation is the account in hex.
        query: The query parameters. Each name maps to all of its values.
        headers: The headers, with lowercase names, and without credentials.
        body: The body. A FHIR operation receives JSON without a byte order mark, even if the client sent XML.
        value: The body as the route's `body` type. For a FHIR operation, the resource as a dictionary whose fractional
            numbers are `Decimal`; the gateway has not validated it. None if there is no body.
        parameters: The query as the route's `query` type, or None if the route declares none.
        content_type: The body's media type, in lowercase and without parameters.
    """

    method: str
    path: Mapping[str, str] = field(default_factory=dict)
    query: Mapping[str, Sequence[str]] = field(default_factory=dict)
    headers: Mapping[str, str] = field(default_factory=dict)
    body: bytes = b""
    value: Any = None
    parameters: Any = None
    content_type: str = ""


@dataclass(frozen=True, slots=True)
class Response:
    """A handler's response. A handler that needs none of the options may return the body alone.

    Attributes:
        body: `bytes` are sent as they are, and None sends no body. Any other value is encoded as JSON, or as FHIR JSON
            or XML for a FHIR operation.
        status: The HTTP status. The default is the route's.
        content_type: The media type. The default is the route's `produces`.
        patients: The accounts of all patients whose data the body contains. The gate withholds the body if one of them
            is erased or has denied the caller, and the audit log names them. A write's stored response is deleted with
            any of them; if none is named, it is deleted with the next erasure of anyone.
    """

    body: Any = None
    status: int | None = None
    _: KW_ONLY
    content_type: str = ""
    headers: Mapping[str, str] = field(default_factory=dict)
    patients: Sequence[bytes] = ()


class RouteError(Refused):
    """An error with its own HTTP status, FHIR issue type, and the element or field that caused it."""

    def __init__(self, error: Refused, status: int = 400, *, field: str = "", issue: str = "") -> None:
        super().__init__(error.code, error.detail, error.entry)
        self.status = status
        self.field = field
        self.issue = issue


@dataclass(frozen=True, slots=True)
class Problem:
    """An error as a route's `render_error` receives it, including the gateway's own (401, 403, 413 and so on)."""

    status: int
    code: str
    message: str
    remedy: str = ""
    field: str = ""


Handler: TypeAlias = Callable[[Context, Request], Awaitable[Any]]


@dataclass(frozen=True, slots=True)
class Route:
    """A route at `/apps/<application>/<path>`. Every method except GET and OPTIONS is a write, unless `is_read` is set.

    Attributes:
        path: Such as `claims/{id}` or `crl/{kid}.json`. The first matching route wins.
        permission: A key of `Routes.permissions`, a tuple of keys of which the caller needs one, or PUBLIC.
        summary: One sentence for the OpenAPI description.
        body: The msgspec type of a JSON body.
        accepts: The media types of a raw body. `*/*` accepts any.
        query: A Struct with the query parameters. A field that is a list takes repeated parameters.
        returns: The type of the JSON response, for the OpenAPI description.
        produces: The response's media type.
        render_error: Builds the response to an error. The default is an OperationOutcome.
        is_read: Whether a POST changes nothing, so that the gateway stores no response for it.
        authentication: For a public POST route, a sentence that says how the handler authenticates its caller. The gate
            does not check such a route's response, and the gateway ignores its idempotency key.
    """

    method: Literal["GET", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"]
    path: str
    handler: Handler
    permission: str | tuple[str, ...]
    summary: str
    _: KW_ONLY
    body: Any = None
    accepts: tuple[str, ...] = ()
    query: type[msgspec.Struct] | None = None
    returns: Any = None
    produces: str = "application/json"
    status: int = 200
    render_error: Callable[[Problem], Response] | None = None
    is_read: bool = False
    authentication: str = ""
    bytes_max: int = BODY_BYTES_DEFAULT
    timeout_s: float = TIMEOUT_DEFAULT_S

    def __post_init__(self) -> None:
        if not _PATH.fullmatch(self.path):
            raise ValueError(f"{self.path!r} is not a relative path such as claims/{{id}}")
        if self.body is not None and self.accepts:
            raise ValueError(f"{self.path}: declare either a JSON `body` or the raw types that it `accepts`")
        if self.authentication:
            if (self.method, self.permission) != ("POST", PUBLIC):
                raise ValueError(f"{self.path}: only a public POST route can have its own authentication")
        elif PUBLIC in permissions_of(self) and (self.method, self.permission) != ("GET", PUBLIC):
            raise ValueError(f"{self.path}: only a GET route without other permissions can be public")
        _require_limits(self)


@dataclass(frozen=True, slots=True)
class FhirOperation:
    """A FHIR operation at `/fhir/<path>`. It accepts POST, and also GET if `is_read` is set.

    Attributes:
        path: `$name`, `Type/$name` or `Type/{id}/$name`. Other FHIR URLs belong to the charts.
        permission: As in `Route`. An operation cannot be public.
        definition: The canonical URL of its OperationDefinition. The default is a `urn:consilium:` name.
        is_read: Whether it changes nothing.
        patient_tokens: Whether a token for one patient, including that of a patient's own application, may call it for
            that patient. The path must start with `Patient/{id}/`.
        query_names: The query parameters that the handler reads. The gateway refuses any other, and also a read's
            parameters in the body. With None, the handler must check them itself.
    """

    path: str
    handler: Handler
    permission: str | tuple[str, ...]
    summary: str
    _: KW_ONLY
    definition: str = ""
    status: int = 200
    is_read: bool = False
    patient_tokens: bool = False
    query_names: tuple[str, ...] | None = None
    bytes_max: int = BODY_BYTES_DEFAULT
    timeout_s: float = TIMEOUT_DEFAULT_S

    def __post_init__(self) -> None:
        if not _OPERATION.fullmatch(self.path):
            raise ValueError(
                f"{self.path!r} is not an operation such as Claim/$submit or Task/{{id}}/$accept"
            )
        if self.patient_tokens and not self.path.startswith("Patient/{id}/"):
            raise ValueError(f"{self.path}: only an operation on one patient can accept a patient's token")
        if PUBLIC in permissions_of(self):
            raise ValueError(f"{self.path}: a FHIR operation cannot be public")
        _require_limits(self)


@dataclass(frozen=True, slots=True)
class Role:
    """A set of the application's permissions, which the operator gives to staff as `<application>.<role>`."""

    title: str
    permissions: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Job:
    """Background work that repeats `interval_s` after its last run, while the network runs the application.

    A run can start up to a second early, so that it shares a wake-up with other work.
    Only one of an institution's gateways runs a job at a time. If a run fails, the gateway logs it and repeats the job.
    Operators see its status as `APPLICATION.JOB`. A job that has items handles them through `JobItems`.

    `has_work` is a quick query that receives a transaction and the time in milliseconds. While its result is false, the
    job runs only every ten seconds. The first run does not ask it, so that run can prepare the store.
    """

    name: str
    interval_s: float
    run: Callable[[JobContext], Awaitable[object]]
    has_work: Callable[[DatabaseTransaction, int], object] | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Routes:
    """An application's HTTP interface.

    Attributes:
        permissions: One sentence for each permission. A SMART client needs the scope `__<application>.<permission>`.
        settings: The type of the table `[<application>]` in the operator's `applications.toml`. Give every field a
            default. If fields name files, return their paths from a method `file_names`, so that
            `consilium gateway init` copies them.
        statuses: The HTTP status of each error code whose status is not 400.
        tasks: The tasks that the gateway delivers to subscribers.
        smart_capabilities: What the application adds to `capabilities` in `.well-known/smart-configuration`.
        cards: Returns the application's cards for the decision support hook `patient-view`. They need no permission.
        inbox: The unfinished work that the staff's inbox shows.
    """

    permissions: Mapping[str, str]
    routes: Sequence[Route | FhirOperation]
    roles: Mapping[str, Role] = field(default_factory=dict)
    settings: type[msgspec.Struct] | None = None
    statuses: Mapping[str, int] = field(default_factory=dict)
    jobs: Sequence[Job] = ()
    tasks: TaskFeed | None = None
    smart_capabilities: tuple[str, ...] = ()
    cards: Callable[[JobContext, PersonChart], Awaitable[list[Card]]] | None = None
    inbox: InboxFeed | None = None

    def __post_init__(self) -> None:
        for name in (*self.permissions, *self.roles, *(job.name for job in self.jobs)):
            if not _NAME.fullmatch(name):
                raise ValueError(f"{name!r}: use at most 32 lowercase letters, digits and hyphens")
        used_permissions = {name for route in self.routes for name in permissions_of(route)} - {PUBLIC}
        used_permissions |= {name for role in self.roles.values() for name in role.permissions}
        used_permissions |= {feed.permission for feed in (self.tasks, self.inbox) if feed}
        if undeclared_permissions := sorted(used_permissions - self.permissions.keys()):
            raise ValueError(
                f"these permissions are used but not declared: {', '.join(undeclared_permissions)}"
            )


def permissions_of(route: Route | FhirOperation) -> tuple[str, ...]:
    """Return the permissions of which a caller needs one."""
    return (route.permission,) if isinstance(route.permission, str) else route.permission


def operation_class_of(route: Route | FhirOperation) -> OperationClass:
    """Return a route's class of operation, which follows from its declaration."""
    if route.permission == PUBLIC:
        return OperationClass.PUBLIC
    is_read = route.is_read or (isinstance(route, Route) and route.method in ("GET", "OPTIONS"))
    return OperationClass.APPLICATION_READ if is_read else OperationClass.APPLICATION_WRITE


def _require_limits(route: Route | FhirOperation) -> None:
    if not permissions_of(route):
        raise ValueError(f"{route.path}: a route needs a permission")
    if not 0 < route.bytes_max <= BODY_BYTES_MAX or not 0 < route.timeout_s <= TIMEOUT_MAX_S:
        raise ValueError(f"{route.path}: the limits are {BODY_BYTES_MAX} bytes and {TIMEOUT_MAX_S:g} s")
