"""Check the manual's table of who may do what against the product."""

import asyncio

import pytest

from consilium.appkit import plugins
from consilium.appkit.policy.operations import OperationClass
from consilium.gateway.protocols.rest.route_classes import route_class
from consilium.ledger.errors import Refused
from consilium.node.rpc.method_classes import METHOD_CLASSES
from consilium.node.rpc.methods import METHODS
from tests.cluster.access_table.attempts import ATTEMPTS
from tests.cluster.access_table.hospital import running_hospital
from tests.cluster.access_table.ledger_classes import LEDGER_CLASSES
from tests.cluster.access_table.page import ACTORS, read_rows
from tests.support.databases import database as database, database_url as database_url
from tests.unit.gateway.shared.gate.every_route_fixtures import complete_gateway

pytestmark = pytest.mark.extended

CONCURRENT_ATTEMPTS_MAX = 16
FAULTS = ("rpc.", "codec.", "institutions.")
"""Errors with these prefixes mean that an attempt was malformed or did not arrive, not that it was refused."""
MISSING_TOKEN = "rpc.unauthorised"


@pytest.mark.parametrize("database_url", ["sqlite"], indirect=True)
async def test_every_operation_has_a_class_in_the_table(database, tmp_path):
    async with complete_gateway(database, tmp_path, {}) as (app, _, _):
        # The router includes the applications' routes and staff actions.
        classes = {
            f"{route.method} {route.resource.canonical}": route_class(app, route)
            for route in app.router.routes()
        }
    classes |= {f"RPC {method}": METHOD_CLASSES.get(method) for method in METHODS}
    classes |= {f"ledger {name}": LEDGER_CLASSES.get(name) for name in plugins.registry().operations}
    for application in plugins.installed():
        for name, call in plugins.patient_calls(application).items():
            kind = OperationClass.APPLICATION_WRITE if call.is_write else OperationClass.APPLICATION_READ
            classes[f"patient call {application}.{name}"] = kind
    rows = read_rows()
    table_classes = {kind for row in rows for kind in row.classes}
    assert [operation for operation, kind in classes.items() if kind not in table_classes] == []
    assert table_classes == {*OperationClass, *LEDGER_CLASSES.values()}
    assert METHOD_CLASSES.keys() == METHODS.keys()
    assert LEDGER_CLASSES.keys() == plugins.registry().operations.keys()
    assert sorted(row.operation for row in rows) == sorted(ATTEMPTS)


async def differences_in(hospital, row, state, places):
    """Try a row as every actor. Those who must be refused go first, while the operation is still possible."""
    patient, allowed, differences = hospital.patients[state], row.allowed[state], []

    async def check(name):
        try:
            async with places:
                has_effect = bool(
                    await ATTEMPTS[row.operation](hospital, hospital.actor(name, patient), patient)
                )
            result = "allowed" if has_effect else "no effect"
        except Refused as refusal:
            is_fault = refusal.code.startswith(FAULTS) and refusal.code != MISSING_TOKEN
            has_effect = None if is_fault else False
            result = str(refusal)
        except AssertionError as fault:
            has_effect, result = None, repr(fault)
        if has_effect != (name in allowed):
            differences.append(f"{row.operation} / {state} / {name}: {result}")

    await asyncio.gather(*(check(name) for name in ACTORS if name not in allowed))
    await asyncio.gather(*(check(name) for name in ACTORS if name in allowed))
    return differences


@pytest.mark.timeout(900)
async def test_the_product_gives_every_result_in_the_table():
    differences, places = [], asyncio.Semaphore(CONCURRENT_ATTEMPTS_MAX)
    async with running_hospital() as hospital:
        service = hospital.callers["service"]
        for row in read_rows():
            service.token = await service.new_token()
            for column in await asyncio.gather(
                *(differences_in(hospital, row, state, places) for state in row.allowed)
            ):
                differences += column
            await hospital.cluster.wait_level()
    assert not differences, "\n".join(differences)
