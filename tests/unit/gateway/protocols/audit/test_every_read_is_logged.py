"""Every route and staff action of an application names its patients for the access log, or says why it has none."""

import ast
import functools
import inspect
import re
import sys
import textwrap

from consilium.appkit import plugins
from consilium.appkit.routes import PUBLIC, FhirOperation
from consilium.gateway.workflows.oversight.routes import with_built_in

NAMES_PATIENTS = re.compile(r"\bpatients=|\.(log|report)_read\(|context\.(names|birth_date|chart)\(")
WITHOUT_PATIENTS = {
    r"(agreements|supply) .*": "Contracts between institutions and packs of medicines have no patients.",
    r"(datasets|questions) .*": "Results name no patient, and the disclosure log has each research use.",
    r"console .*|audit \w+ (export|emergencies.*)": "They show the ledger, which every member has.",
    r"claims \w+ (PaymentReconciliation/\$submit|plans|queue/\{control\})": "They return no claim.",
    r"devices \w+ (serial-number|Observation/\$submit|alerts/\{id\}/\w+|releases)": "They return no reading.",
    r"messages \w+ (draft-key|tips)": "Tips are the same for all patients.",
    r"prescription ACTION (pack|draft|issue)": "They return what the caller has entered or scanned.",
    r"prescription ACTION held": "Its summaries have no account. Each was logged when the pharmacy claimed it.",
    r"prescription GET drugs|visit GET choices": "They list an institution's drugs, services and diagnoses.",
    r"audit POST flag-reviews": "A review concerns a member of staff, and names no patient.",
    r"trials POST trials/\{id\}/submissions": "The disclosure log has what goes to the sponsor.",
    r"vaccination \w+ (verifications|products/\{gtin\})": "They describe what the caller has scanned.",
    r"visit \w+ (slots|visits.*|offer|withdraw|end|cancel)": "A visit's state does not identify its patient.",
}
"""Patterns of the routes and actions whose responses contain no data about a patient's account, with the reasons."""


def entry_points():
    for application, routes in with_built_in(plugins.routes()).items():
        for route in routes.routes:
            if route.permission != PUBLIC:
                method = "FHIR" if isinstance(route, FhirOperation) else route.method
                yield f"{application} {method} {route.path}", route.handler
    for application, actions in plugins.staff_actions().items():
        for name, action in actions.items():
            yield f"{application} ACTION {name}", action.perform


@functools.cache
def source_and_callees(function):
    """Return a function's source, and the functions and classes in its package that it refers to.

    The routes of visits log their reads in their workflows.
    """
    source, namespace = textwrap.dedent(inspect.getsource(function)), vars(sys.modules[function.__module__])
    package, callees = function.__module__.split(".")[:4], []
    packages = (package, [*package[:3], "workflows"]) if "visit" in package else (package,)
    for node in ast.walk(ast.parse(source)):
        callee = namespace.get(node.id) if isinstance(node, ast.Name) else None
        if isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name):
            callee = getattr(namespace.get(node.value.id), node.attr, None)
        if inspect.ismethod(callee):
            callee = callee.__self__
        is_code = inspect.isfunction(callee) or inspect.isclass(callee)
        if is_code and callee.__module__.split(".")[:4] in packages and inspect.getsourcefile(callee):
            callees.append(inspect.unwrap(callee))
    return source, callees


def names_patients(handler):
    waiting, seen = [inspect.unwrap(handler)], set()
    while waiting:
        if (function := waiting.pop()) not in seen:
            seen.add(function)
            source, callees = source_and_callees(function)
            if NAMES_PATIENTS.search(source):
                return True
            waiting += callees
    return False


def test_every_read_names_its_patients_or_has_a_reason_not_to():
    handlers = dict(entry_points())
    exempt = {
        pattern: {name for name in handlers if re.fullmatch(pattern, name)} for pattern in WITHOUT_PATIENTS
    }
    assert [pattern for pattern, names in exempt.items() if not names] == []
    others = handlers.keys() - set().union(*exempt.values())
    unlogged = sorted(name for name in others if not names_patients(handlers[name]))
    assert unlogged == [], "return Response(..., patients=...), or call desk.log_read"
