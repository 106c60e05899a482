"""Fuzz every route of the gateway: the FHIR endpoint, the login, decision support, staff actions and applications.

The routes come from the table of route classes, which another test keeps complete, and from the plugins. Parameter
names come from the CapabilityStatement and from the texts in the source code.
"""

from __future__ import annotations

import importlib
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import Any, Final

import msgspec

import consilium
from consilium.appkit import plugins
from consilium.appkit.routes import FhirOperation
from consilium.formats.fhir import xml
from consilium.gateway.protocols.rest.route_classes import ROUTE_CLASSES
from consilium.gateway.workflows.oversight.routes import with_built_in
from tests.fuzzing import samples, values
from tests.fuzzing.client import FORM, Client, form_of
from tests.fuzzing.hospital import SERVICE, Request
from tests.support import fhir_generator

PACKAGE: Final = Path(consilium.__file__).parent
METHODS: Final = ("GET", "POST", "PUT", "PATCH", "DELETE")
HEADERS: Final = {
    "Accept": "application/fhir+xml;q=1",
    "Accept-Encoding": "gzip",
    "Accept-Language": "de",
    "Cookie": "a=b",
    "Authorization": "Basic eDp5",
    "Cache-Control": "max-age=1",
    "Content-Encoding": "gzip",
    "Host": "localhost:1",
    "Content-Type": "application/json; charset=utf-8",
    "Idempotency-Key": "key",
    "If-Match": 'W/"1"',
    "If-Modified-Since": "Mon, 05 Jan 2026 09:30:00 GMT",
    "If-None-Exist": "identifier=a|b",
    "If-None-Match": "*",
    "Origin": "null",
    "Prefer": "return=minimal",
    "Purpose-Of-Use": "TREAT",
    "Range": "bytes=0-1",
    "traceparent": "00-1-1-01",
    "X-Request-Id": "1",
    "GS1-EPCIS-Version": "2.0",
    "X-Provenance": "{}",
}
MEDIA_TYPES: Final = (
    *(
        FORM,
        f"{FORM}; charset=x",
        f"{FORM}; charset=utf-16",
        "multipart/form-data",
        "multipart/form-data; boundary=x",
    ),
    *("application/json", "application/fhir+xml", "application/json-patch+json", "text/plain"),
)
RESULT_PARAMETERS: Final = (
    *("_count", "_sort", "_include", "_revinclude", "_elements", "_summary", "_cursor", "_since", "_format"),
    *(
        "_lastUpdated",
        "_has:Observation:patient:date",
        "subject.birthdate",
        "_total",
        "_offset",
        "_type",
        "_at",
    ),
)
MODIFIERS: Final = (*[""] * 12, ":missing", ":not", ":exact", ":contains", ":text", ":identifier", ":of-type")
PREFIXES: Final = ("", "", "ge", "lt", "ap", "ne", "sa", "eb")


def learn(client: Client) -> None:
    """Read what exists, so that later requests can name it."""
    hospital = client.hospital
    for patient in hospital.patients[:2]:
        client.send("learn", Request("GET", f"/fhir/Patient/{patient}/$everything", user=hospital.staff[0]))
        for kind in ("AuditEvent", "Provenance", "Consent"):
            client.send(
                "learn", Request("GET", f"/fhir/{kind}", [("patient", patient)], user=hospital.staff[0])
            )
    for sample in hospital.samples:
        client.learn(sample.body, "")
    for sample in samples.requests(client):
        client.send(f"{sample.method} {sample.path}", _with_encoded_form(sample))
    for method, template, _ in routes():
        if method == "GET" and template.startswith(("/apps/", "/staff/")) and "openapi" not in template:
            client.send("learn", Request("GET", client.path(template), user=hospital.staff[0]))


def fuzz(client: Client, count: int) -> None:
    """Send about `count` requests to each route, and more to those that serve every resource type."""
    _, statement = client.send("metadata", Request("GET", "/fhir/metadata"))
    search_parameters = {
        kind["type"]: kind.get("searchParam", []) for kind in statement["rest"][0]["resource"]
    }
    rng, staff = client.rng, client.hospital.staff
    for method, template, body_type in routes():
        route_count = count * (5 if "{type}" in template or template == "/fhir" else 1)
        bodies = values.examples(_strategy(body_type), route_count, rng) if body_type else []
        for index in range(route_count):
            kind = rng.choice(
                list(client.resources if client.resources and rng.random() < 0.7 else search_parameters)
            )
            user = staff[0] if rng.random() < 0.6 else rng.choice([SERVICE, rng.choice(staff)])
            request = Request(method, client.path(template, type=kind), user=user)
            if bodies:
                request = replace(request, body=client.plausible(bodies[index % len(bodies)]))
            elif template.startswith("/fhir") and "$" not in template:
                request = _interaction(client, request, template, kind, search_parameters.get(kind, []))
            else:
                request = _operation(client, request, template, kind)
            if rng.random() < 0.5:
                send_variant(client, f"{method} {template}", request)
            elif client.send(f"{method} {template}", _with_encoded_form(request))[0] == 405:
                break
    for sample in (*samples.requests(client) * 2, *client.hospital.samples):
        for _ in range(count):
            send_variant(client, f"{sample.method} {re.sub('[0-9a-f]{32,}', '{id}', sample.path)}", sample)
    _fuzz_assertions(client, 4 * count)


@cache
def routes() -> list[tuple[str, str, type | None]]:
    """Return each route's method and path template, and a type that its body may have."""
    listed_routes = []
    for route in ROUTE_CLASSES:
        method, _, template = route.rpartition(" ")
        for name in [method] if method else METHODS:
            is_typed = name in ("POST", "PUT") and template.startswith(
                ("/staff", "/smart/shift", "/smart/apps")
            )
            body_types = list(_body_types(template)) if is_typed else []
            listed_routes += [(name, template, body_type) for body_type in body_types or [None]]
    for application, actions in plugins.staff_actions().items():
        listed_routes += [
            ("POST", f"/staff/desk/{application}/{name}", action.asked) for name, action in actions.items()
        ]
    for application, application_routes in with_built_in(plugins.routes()).items():
        for route in application_routes.routes:
            if isinstance(route, FhirOperation):
                methods = ("POST", "GET") if route.is_read else ("POST",)
                listed_routes += [(method, f"/fhir/{route.path}", None) for method in methods]
            else:
                listed_routes.append((route.method, f"/apps/{application}/{route.path}", None))
    return sorted(listed_routes, key=lambda route: route[0] == "DELETE")


def send_variant(client: Client, route: str, request: Request) -> None:
    """Send a request with a damaged body, query, header or media type."""
    rng, mutator = client.rng, client.mutator
    chance, body = rng.random(), request.body
    if chance < 0.12 or (body is None and not request.query):
        name = rng.choice(list(HEADERS))
        value = (
            mutator.content(HEADERS[name].encode()).decode("latin-1")
            if rng.random() < 0.5
            else mutator.text()
        )
        request = replace(request, headers={**request.headers, name: value})
    elif chance < 0.16:
        request = replace(_with_encoded_form(request), content_type=rng.choice(MEDIA_TYPES))
    elif request.query and (body is None or chance < 0.4):
        query = list(request.query)
        name, value = query.pop(rng.randrange(len(query)))
        request = replace(request, query=[*query, (name, mutator.text(str(value)))])
    elif isinstance(body, bytes):
        request = replace(request, body=mutator.content(body))
    elif chance < 0.25 and request.path.startswith("/fhir") and (xml_body := _as_xml(body)):
        request = replace(request, body=mutator.content(xml_body), content_type=xml.MEDIA_TYPE)
    else:
        request = replace(request, body=mutator.document(body))
    client.send(route, _with_encoded_form(request))


def _interaction(
    client: Client, request: Request, template: str, kind: str, search_parameters: Sequence[dict[str, Any]]
) -> Request:
    """Complete a FHIR search, read or write."""
    rng = client.rng
    kind = (
        next((name for name in template.split("/") if name[:1].isupper()), kind)
        if "{type}" not in template
        else kind
    )
    query = [_search_parameter(client, search_parameters) for _ in range(rng.randint(1, 2))]
    query.append(("_id" if kind == "Patient" else "patient", rng.choice(client.hospital.patients[:2])))
    if template.endswith("_search"):
        return replace(request, body=dict(query), content_type=FORM)
    if request.method in ("GET", "DELETE"):
        return replace(request, query=query[: rng.randint(0, 1)] if "{id}" in template else query)
    resource = _resource(client, kind)
    if template == "/fhir":
        method = rng.choice(METHODS)
        target = (
            kind
            if method == "POST"
            else rng.choice([client.path(f"{kind}/{{id}}"), f"{kind}?{form_of(query)}"])
        )
        entry = {"fullUrl": "urn:uuid:00000000-0000-4000-8000-000000000000", "resource": resource}
        entry["request"] = {
            "method": method,
            "url": target,
            rng.choice(("ifMatch", "ifNoneExist", "id")): "1",
        }
        bundle = {"resourceType": "Bundle", "type": rng.choice(("batch", "transaction")), "entry": [entry]}
        return replace(request, body=bundle)
    if "{id}" in template:
        resource["id"] = request.path.rpartition("/")[2]
    elif request.method != "POST":
        request = replace(request, query=query)
    if request.method == "PATCH" and rng.random() < 0.7:
        step = {
            "op": rng.choice(("add", "replace", "remove", "move", "copy", "test")),
            "value": client.mutator.value(),
        }
        step |= {name: "/" + rng.choice([*resource, "extension/0", "a/-"]) for name in ("path", "from")}
        return replace(request, body=[step], content_type="application/json-patch+json")
    return replace(request, body=resource)


def _resource(client: Client, kind: str) -> dict[str, Any]:
    """Return an existing resource, or a generated one whose numbers and dates are extreme but mostly valid."""
    rng = client.rng
    if kind not in fhir_generator.RESOURCES or (client.resources.get(kind) and rng.random() < 0.6):
        return values.copied(rng.choice(client.resources.get(kind) or [{"resourceType": kind}]))
    resource = fhir_generator.generate(kind, rng, 2)
    for name in ("contained", "modifierExtension", "implicitRules", "text", "meta"):
        resource.pop(name, None)
    for name in ("subject", "patient"):
        if name in fhir_generator.TYPES[kind]["elements"]:
            resource[name] = {"reference": f"Patient/{rng.choice(client.hospital.patients[:2])}"}
    for container, key in values.places(resource):
        if container[key] == fhir_generator.PRIMITIVES["dateTime"][-1]:
            container[key] = rng.choice(("0001-01-01T00:00:00+14:00", "9999-12-31T23:59:60-14:00"))
        elif container[key] in fhir_generator.PRIMITIVES["date"]:
            container[key] = rng.choice(("0001", "9999", "0001-01-01", "9999-12-31"))
        elif isinstance(container[key], float):
            container[key] = values.Raw(rng.choice(("1e999", "-1e-999", "1e30", "0e999999999")))
    return resource


def _search_parameter(client: Client, parameters: Sequence[dict[str, Any]]) -> tuple[str, str]:
    rng = client.rng
    if not parameters or rng.random() < 0.3:
        return rng.choice(RESULT_PARAMETERS), _parameter_value(client, rng.choice(["code", "date", "count"]))
    parameter = rng.choice(parameters)
    if parameter["type"] == "date":
        value = rng.choice(PREFIXES) + rng.choice(values.DATES)
    elif parameter["type"] in ("number", "quantity"):
        value = rng.choice(PREFIXES) + str(rng.choice(values.NUMBERS)) + rng.choice(("", "||mg"))
    else:
        value = _parameter_value(client, parameter["name"])
    return parameter["name"] + rng.choice(MODIFIERS), value


def _parameter_value(client: Client, name: str) -> str:
    rng = client.rng
    if name == "patient":
        return rng.choice(client.hospital.patients)
    if client.known.get(name) and rng.random() < 0.5:
        return str(rng.choice(client.known[name]))
    if re.search("(?i)time|date|since|until|start|end|from|to$", name):
        return client.mutator.text("2020-01-01")
    return client.mutator.text(rng.choice(("", "1", "1", "2020-01-01")))


def _operation(client: Client, request: Request, template: str, kind: str) -> Request:
    """Complete a request whose input no schema describes, with names that the route's source code contains."""
    rng = client.rng
    names = rng.choices(_names(template), k=rng.randint(0, 2))
    arguments = {name: _parameter_value(client, name) for name in names}
    request = replace(request, headers={"Prefer": "handling=lenient, respond-async"})
    if request.method not in ("POST", "PUT", "PATCH"):
        return replace(request, query=list(arguments.items()))
    if template.startswith("/smart"):
        return replace(request, body=arguments, content_type=FORM)
    if not template.startswith("/fhir"):
        bodies = [sample.body for sample in client.hospital.samples if sample.path == request.path]
        body = rng.choice([*bodies, arguments, rng.choice(samples.HL7_MESSAGES), client.mutator.value()])
        return replace(request, body=body)
    resource = _resource(client, kind if "{type}" in template else template.split("/")[2])
    value_name = rng.choice(("valueString", "valueString", "valueUri", "valueDateTime"))
    parameters = [{"name": name, value_name: value} for name, value in arguments.items()]
    parameters += [{"name": rng.choice(["resource", *names]), "resource": resource}] * rng.randint(0, 1)
    body = rng.choice((resource, {"resourceType": "Parameters", "parameter": parameters}))
    return replace(request, body=body)


def _fuzz_assertions(client: Client, count: int) -> None:
    """Send correctly signed tokens with damaged claims, and damaged forms with valid tokens."""
    rng, mutator = client.rng, client.mutator
    form = {"grant_type": "client_credentials", "scope": "system/Observation.rs?category=a|b", "token": "x"}
    form |= {"patient": client.hospital.patients[0], "encounter": "x", "application": SERVICE}
    for _ in range(count):
        path = rng.choice(
            ("/smart/token", "/smart/introspect", "/smart/launch", "/cds-services/patient-view")
        )
        is_hook = path.startswith("/cds")
        claims = client.claims(path if is_hook else "/smart/token")
        damaged_claims = mutator.document(claims)
        if is_hook:
            request = Request(
                "POST", path, headers={"Authorization": f"Bearer {client.signed(damaged_claims)}"}
            )
        elif rng.random() < 0.5:
            request = Request("POST", path, body=form | client.assertion(damaged_claims), content_type=FORM)
        else:
            damaged_form = form | {rng.choice(list(form)): mutator.text()}
            request = Request("POST", path, body=damaged_form | client.assertion(claims), content_type=FORM)
        client.send(f"POST {path}", _with_encoded_form(request))


def _with_encoded_form(request: Request) -> Request:
    if request.content_type == FORM and isinstance(request.body, dict):
        return replace(request, body=form_of(list(request.body.items())).encode())
    return request


def _as_xml(resource: Any) -> bytes:
    with suppress(Exception):  # The resource may be invalid.
        return xml.xml_of(resource).encode()
    return b""


@cache
def _strategy(body_type: type):
    schema = msgspec.json.schema(body_type)
    return values.from_schema(schema, schema.get("$defs", {}))


@cache
def _sources() -> dict[Path, str]:
    paths = [*PACKAGE.glob("gateway/**/*.py"), *PACKAGE.glob("applications/*/routes*/*.py")]
    return {
        path: path.read_text("utf-8") for path in sorted([*paths, *PACKAGE.glob("applications/*/routes.py")])
    }


def _sources_of(template: str) -> Iterator[tuple[Path, str]]:
    """Yield the modules that mention a route's last fixed segment, or else all modules of its application."""
    segments = [segment for segment in template.split("/") if segment and "{" not in segment]
    mention = re.compile(rf'{re.escape(segments[-1])}[/"]')
    for path, source in _sources().items():
        is_table = path.name in ("route_classes.py", "enforcement.py", "errors.py")
        is_own = segments[0] == "apps" and segments[1] in path.parts
        if is_own or (not is_table and mention.search(source)):
            yield path, source


@cache
def _names(template: str) -> list[str]:
    pattern = r'"(_?[A-Za-z][\w-]{1,30})"'
    return sorted(
        {"_count", *(name for _, source in _sources_of(template) for name in re.findall(pattern, source))}
    )


def _body_types(template: str) -> Iterator[type]:
    """Yield the types that a built-in route's module passes to `read_value`."""
    for path, source in _sources_of(template):
        for expression in re.findall(r"read_value\(request, ([A-Z]\w*|[a-z]+\.[A-Z]\w*)\)", source):
            body_type = importlib.import_module(
                ".".join(path.with_suffix("").relative_to(PACKAGE.parent).parts)
            )
            for name in expression.split("."):
                body_type = getattr(body_type, name)
            yield body_type
