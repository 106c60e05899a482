"""Set up the demo's two doctors at the hospital that needs the patient's records.

That hospital's FHIR gateway runs as a separate process and lets them log in without a password. The patient has a
booking and is on today's list, so the doctors need no reason to open her chart. Each doctor has a licence and a wallet
file, so together they can open the chart in an emergency.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Iterable, Mapping
from contextlib import AsyncExitStack
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from consilium.cli.demo import chart
from consilium.cli.demo.demo_folder import ENDPOINT_PID_FILE
from consilium.cli.demo.sidecar import Sidecar
from consilium.client.operations.network import credentials
from consilium.client.operations.records import records
from consilium.client.session import Session
from consilium.client.wallet import Wallet, save
from consilium.config.editor import change_config
from consilium.config.layout import CONFIG_FILE
from consilium.config.loader import variable_of
from consilium.config.staff_names import note_login
from consilium.contracts.people import identity
from consilium.runtime.clock import wall_ms
from consilium.runtime.net.listener import LOOPBACK
from consilium.runtime.net.ports import reserve_port
from consilium.testkit.cluster import processes
from consilium.testkit.cluster.folder import NodeFolder
from consilium.testkit.cluster.processes import ProcessMark

if TYPE_CHECKING:
    from consilium.database import Database

NAME: Final = "Dr. Lee"
COLLEAGUE: Final = "Dr. Moss"
PASSPHRASE: Final = "invented doctor"
LICENCE_MS: Final = 30 * 24 * 3_600_000
TODAY: Final = "today"
PROGRAM: Final = (*processes.CONSILIUM, "gateway", "start")
LOG_FILE: Final = "endpoint.log"
START_TIMEOUT_S: Final = 60.0
GATEWAY_SETTINGS: Final = {
    "login.demo": "true",
    "gateway.recorder_process": "false",
    "gateway.filing_delay_s": "2",
    "gateway.require_reason": "true",
}


async def employ(hospital: Session, issuer: Session, node: NodeFolder, patient: Wallet) -> None:
    """Enrol the demo's two doctors, have `issuer` license them, and book the patient for today."""

    async def enrol(name: str, wallet_file: Path) -> bytes:
        doctor = Wallet.create(name, identity.PRACTITIONER)
        await records.enrol(hospital, identity.PRACTITIONER, doctor)
        until_ms = await issuer.tip_ms() + LICENCE_MS
        await credentials.issue(issuer, doctor.identity, "licence", until_ms, holder=doctor)
        await asyncio.to_thread(save, doctor, wallet_file, PASSPHRASE)
        note_login(node.path, doctor.identity, name)
        return doctor.identity

    names = (NAME, COLLEAGUE)
    doctor_ids = await asyncio.gather(*map(enrol, names, wallet_paths(node.path.parent), strict=True))
    ids_by_name = dict(zip(names, doctor_ids, strict=True))
    member = {"reference": f"Patient/{patient.identity.hex()}", "display": f"{chart.GIVEN} {chart.FAMILY}"}
    patient_list = {"resourceType": "Group", "id": TODAY, "type": "person", "actual": True, "name": "Today"}
    await asyncio.to_thread(
        _store_staff_and_list,
        node,
        hospital.wallet,
        ids_by_name,
        patient.identity,
        {**patient_list, "member": [{"entity": member}]},
    )


def _store_staff_and_list(
    node: NodeFolder,
    hospital: Wallet,
    ids_by_name: Mapping[str, bytes],
    patient: bytes,
    patient_list: Mapping[str, Any],
) -> None:
    from consilium.database import open_database
    from consilium.gateway.protocols.bulk.wards.list_store import PatientListStore
    from consilium.gateway.protocols.smart.store import Person, Store

    with open_database(node.config(), hospital) as database:
        for name, practitioner in ids_by_name.items():
            Store(database, wall_ms).put_person(Person(name, practitioner, name))
        PatientListStore(database).save("Group", TODAY, patient_list)
        book_for_today(database, [patient])


def book_for_today(database: Database, patients: Iterable[bytes]) -> None:
    """Note today's bookings from the hospital's scheduling system, which give its staff a care relationship."""
    from consilium.appkit import care
    from consilium.database.care_relationships import SCHEMA

    database.prepare(SCHEMA)
    now_ms = wall_ms()
    with database.write() as transaction:
        for patient in patients:
            care.note(transaction, patient, TODAY, care.Care("booking", now_ms), now_ms)


def wallet_paths(folder: Path) -> tuple[Path, Path]:
    """Return the paths of both doctors' wallets in the demo folder."""
    return folder / "dr-lee.wallet", folder / "dr-moss.wallet"


def open_endpoint(
    node: NodeFolder,
    check: Callable[[], None] = lambda: None,
    mllp_port: int | None = None,
    owner: AsyncExitStack | None = None,
) -> bool:
    """Start the FHIR gateway, and return False if it exits or does not listen in time.

    This function calls `check` while it waits, and `check` may raise an exception to end the wait. The gateway reuses
    its previous port if that is free, so that open pages keep working. Start-up takes seconds, so the port is reserved
    until the gateway listens. Only this run takes a feed at `mllp_port`. The gateway ends when `owner` closes.
    """
    if endpoint(node.path) is not None:
        return True
    with reserve_port(LOOPBACK, node.config().gateway.port) as port:
        change_config(node.path / CONFIG_FILE, {**GATEWAY_SETTINGS, "gateway.port": str(port)}, {})
        feed = {} if mllp_port is None else {variable_of("gateway", "mllp_port"): str(mllp_port)}
        sidecar = Sidecar(PROGRAM, ENDPOINT_PID_FILE, LOG_FILE, START_TIMEOUT_S)
        return sidecar.start(node.path, port, check, os.environ | feed, owner)


def endpoint(node: Path) -> ProcessMark | None:
    """Return the process of the node's FHIR gateway, or None if it is not running."""
    return processes.running(node, ENDPOINT_PID_FILE)
