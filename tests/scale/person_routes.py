"""Ask each route for one account while the data is in another. As a program, print the report as JSON.

The demo's first patient has data in every application. Her account is merged into a new one, and later linked to it.
A route includes her data if its answer has values that only her own account's answer had before.
"""

from __future__ import annotations

import asyncio
import dataclasses
import json
import re
import sys
import tempfile
from pathlib import Path
from typing import Any, Final
from unittest.mock import patch

from consilium.appkit import plugins
from consilium.appkit.demo_network import DemoSite
from consilium.applications.questions.formats import engine
from consilium.applications.questions.tests.simulation import count_in_process
from consilium.client.operations.charts import erasure, linking
from consilium.gateway.workflows.oversight.routes import with_built_in
from consilium.runtime.garbage_collection import tune_garbage_collector
from consilium.testkit.simulation.logs import Logs
from consilium.testkit.simulation.loop import SimulatedLoop
from consilium.testkit.simulation.replacements import replaced
from tests.fuzzing.client import FORM
from tests.scale.meter import route_name
from tests.scale.region import REASON, Region, open_region
from tests.scale.samples import GETS, INBOX_S, POSTS, Samples

EXTRA_REQUESTS: Final = (
    ("doctor", "GET", "/apps/visit/appointments?patient={patient}", None),
    ("doctor", "GET", "/dicomweb/studies?PatientID={patient}", None),
    ("doctor", "POST", "/apps/messages/threads/search", {"patient": "{patient}"}),
)
REQUESTS: Final = {
    f"{method} {path}": (role, method, path, body)
    for role, method, path, body in (
        *((role, "GET", path, None) for role, paths in reversed(GETS.items()) for path in paths.split()),
        *((role, "POST", path, body) for role, path, body in POSTS),
        *EXTRA_REQUESTS,
    )
    if "{patient}" in f"{path} {body}"
}
"""The growth test requires a sample of every reading route, so a new route that takes a patient appears here."""
PATIENT_FIELDS: Final = {"patient", "patients", "account"}


def patient_routes(region: Region) -> list[str]:
    """Return the routes, including those that write, whose path, parameters or declared body name a patient."""
    names = {
        route_name(route)
        for route in region.gateways[0].router.routes()
        if route.method not in ("HEAD", "OPTIONS")
        and re.search(r"(?i)\{patient|patients?/\{", route_name(route))
    }
    for application, declarations in with_built_in(plugins.routes()).items():
        for route in declarations.routes:
            for field in dataclasses.fields(route):
                members = getattr(getattr(route, field.name), "__struct_fields__", ())
                if field.name in ("body", "query") and PATIENT_FIELDS.intersection(members):
                    path = (
                        route.path
                        if route.path.startswith("/fhir")
                        else f"/apps/{application}/{route.path.lstrip('/')}"
                    )
                    names.add(f"{route.method} {path}")
    return sorted(names)


async def answers(samples: Samples, account: bytes) -> dict[str, set[str]]:
    """Return the words and numbers of each successful answer about an account."""
    await samples.log_in()
    samples._ids["patient"] = account.hex()
    values = {}
    for name, (role, method, path, body) in REQUESTS.items():
        headers = REASON | ({"Content-Type": FORM} if isinstance(body, str) else {})
        reply = await samples._callers[role].request(
            method, samples._filled(path), samples._filled(body), headers
        )
        assert reply.status < 500, (name, reply.text)
        values[name] = set(re.findall(r"[\w.:+-]{3,}", reply.text)) if reply.status < 300 else set()
    return values


async def observe(region: Region) -> dict[str, Any]:
    """Return, for each request and stage, the percentage of the other account's values that the answer has."""
    samples, owner, hospital = (
        Samples(region),
        region.demo.patients[0],
        region.network.members[DemoSite.HOSPITAL],
    )
    await samples.prepare()
    await samples._send("doctor", "PUT", "/staff/following/{patient}", {})
    (newcomer,) = await region.demo.add_patients(DemoSite.HOSPITAL, 1)
    await region.share_and_read(newcomer)
    first, unrelated, second = [
        await answers(samples, patient.account) for patient in (owner, newcomer, owner)
    ]
    markers = {
        name: (first[name] & second[name]) - unrelated[name] - {owner.account.hex()} for name in REQUESTS
    }
    percentages: dict[str, dict[str, int]] = {name: {} for name in REQUESTS}

    async def record(stage: str) -> None:
        await region.network.settle()
        for name, values in (await answers(samples, newcomer.account)).items():
            if stage == "unlinked" and (shared_values := values & markers[name]):
                print(f"After the undo, {name} still has {sorted(shared_values)}.", file=sys.stderr)
            if markers[name]:
                percentages[name][stage] = -(-100 * len(values & markers[name]) // len(markers[name]))

    async def record_around_restart(stage: str) -> None:
        await record(stage)
        await hospital.gateway.stop()
        await hospital.start_gateway()
        await record(f"{stage} and restarted")

    accounts = {"survivor": newcomer.account.hex(), "retired": owner.account.hex()}
    merge = await samples._send(
        "doctor", "POST", "/staff/merges", accounts | {"reason": "She is one person."}
    )
    await record_around_restart("merged")
    await samples._send(
        "doctor", "POST", f"/staff/merges/{merge.json['id']}/undo", {"reason": "They are twins."}
    )
    await record("unmerged")
    link = await linking.link(region.demo.session(DemoSite.HOSPITAL), owner.wallet, newcomer.wallet)
    await asyncio.sleep(INBOX_S)  # The time is simulated. The gateway finds the link because it follows her.
    await record_around_restart("linked")
    await erasure.request(
        owner.session,
        "consent-withdrawn",
        record_ids=[link.record_in(owner.account)],
        identifier=link.end_in(owner.account),
    )
    await record("unlinked")
    return {"percentages": percentages, "routes": patient_routes(region)}


def main() -> None:
    tune_garbage_collector()
    loop, errors = SimulatedLoop(), []

    async def run(folder: Path) -> dict[str, Any]:
        async with open_region(folder, errors.append) as region:
            return await observe(region) | {"errors": errors}

    with (
        tempfile.TemporaryDirectory() as folder,
        replaced(loop, "person"),
        Logs(errors.append).capturing(),
        patch.object(engine, "_run", count_in_process),
        asyncio.Runner(loop_factory=lambda: loop) as runner,
    ):
        json.dump(runner.run(run(Path(folder))), sys.stdout, indent=1)


if __name__ == "__main__":
    main()
