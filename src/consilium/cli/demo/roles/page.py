"""Serve the page that lists the demo's roles, and the links that log in as them.

The links contain the fictional people's keys. The server therefore starts only for a demo network, listens only on
loopback, and rejects other Host names, which prevents DNS rebinding. The portal and the gateway also check the
network's name before they accept such a link.
"""

from __future__ import annotations

import asyncio
import base64
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote, urlsplit

import msgspec
from aiohttp import web
from aiohttp.typedefs import Handler
from msgspec.structs import replace

from consilium.appkit.demo_network import DemoSite
from consilium.cli.demo.demo_folder import is_demo
from consilium.cli.demo.roles import admission, guided_path
from consilium.cli.demo.roles.state import PEOPLE, DemoState, RoleState
from consilium.client.wallet import Wallet
from consilium.ledger.errors import Refused
from consilium.node.portal.pages import BUILT, HEADERS, POLICY, TYPES
from consilium.runtime.net.listener import LOOPBACK, is_loopback, listen
from consilium.testkit.cluster.folder import NodeFolder, open_cluster

PATIENT_ROLE: Final = "patient"
PARENT_ROLE: Final = "parent"
RECEIPT_PATH: Final = "/decision.receipt"
ADMISSION_PATH: Final = "/admission"
FILES: Final = {"/": "demo.html", "/demo.js": "demo.js", "/style.css": "style.css", "/icon.svg": "icon.svg"}


def login_link(portal: str, role: RoleState, patient_data: dict[str, Any]) -> str:
    """Return the link that `web/portal/demo/link.ts` reads. Its secrets are in the fragment, which is never sent."""
    is_staff = role.name not in (PATIENT_ROLE, PARENT_ROLE)
    options = {
        "page": role.page,
        "isStaff": is_staff,
        "data": patient_data if role.name == PATIENT_ROLE else {},
    }
    name = quote(role.person, safe="").replace(".", "%2E")
    return f"{portal}#{name}.{_base64url(role.root)}.{_base64url(msgspec.json.encode(options))}"


def _base64url(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def describe_roles(folder: Path, state: DemoState) -> dict[str, Any]:
    """Return what the page shows. A role has a link once its data has finished loading. This call blocks."""
    nodes = open_cluster(folder)
    sites = [(node.card().name, f"http://{LOOPBACK}:{node.config().rpc.port}/") for node in nodes]
    portals = [portal for _, portal in sites]
    loading_steps = {name for name, step in state.steps.items() if step.status == "loading"}
    roles = []
    for role in state.roles.values():
        institution, portal = sites[role.site]
        # Every application may add to the data of the patient and the doctor.
        is_loading = bool(loading_steps & {PEOPLE, role.application} if role.application else loading_steps)
        link = login_link(portal, role, state.patient_data) if role.root and not is_loading else ""
        public_fields = {name: value for name, value in msgspec.to_builtins(role).items() if name != "root"}
        roles.append(public_fields | {"institution": institution, "link": link})
    path = _describe_path(state, nodes, portals, is_ready=not loading_steps)
    return {"roles": roles, "steps": msgspec.to_builtins(state.steps), "path": path}


def _describe_path(
    state: DemoState, nodes: list[NodeFolder], portals: list[str], *, is_ready: bool
) -> dict[str, Any] | None:
    """Return the guided path, or None if the demo lacks one of its roles. It has links once it `is_ready`."""
    if any(action.role not in state.roles for action in guided_path.ACTIONS):
        return None
    patient, actions = state.roles[PATIENT_ROLE], []
    if is_ready and patient.root:
        patient_id = Wallet.of_root(patient.root).identity.hex()
        hospital_id = nodes[patient.site].card().institution.hex()
        for step, role_name, page in guided_path.ACTIONS:
            role = replace(state.roles[role_name], page=page.format(patient=patient_id, hospital=hospital_id))
            link = login_link(portals[role.site], role, state.patient_data)
            actions.append({"step": step, "person": role.person, "link": link})
    return {
        "patient": patient.person.split()[0],
        "actions": actions,
        "proofs": f"{portals[patient.site]}#/proofs",
    }


@web.middleware
async def _local_only(request: web.Request, handler: Handler) -> web.StreamResponse:
    if not is_loopback(urlsplit(f"//{request.host}").hostname or ""):
        raise web.HTTPForbidden(text="The demo is available only at localhost.\n")
    response = await handler(request)
    response.headers.update(
        {**HEADERS, "Content-Security-Policy": "; ".join(POLICY), "Cache-Control": "no-store"}
    )
    return response


@asynccontextmanager
async def serve_page(folder: Path, state: DemoState) -> AsyncIterator[str]:
    """Serve the page at `state.port`, or at a free port if that is 0, and yield its URL.

    Raises:
        Refused: `demo.folder_taken` if the folder is not a demo network.
    """
    if not await asyncio.to_thread(is_demo, folder):
        raise Refused("demo.folder_taken", str(folder))

    async def serve_file(request: web.Request) -> web.StreamResponse:
        path = BUILT / FILES[request.path]
        return web.FileResponse(path, headers={"Content-Type": TYPES[path.suffix]})

    async def serve_roles(_request: web.Request) -> web.StreamResponse:
        snapshot = msgspec.json.decode(msgspec.json.encode(state), type=DemoState)
        return web.json_response(await asyncio.to_thread(describe_roles, folder, snapshot))

    async def serve_receipt(_request: web.Request) -> web.StreamResponse:
        patient, receipt = state.roles.get(PATIENT_ROLE), None
        if patient is not None and patient.root:
            node = (await asyncio.to_thread(open_cluster, folder))[patient.site]
            try:
                receipt = await guided_path.latest_receipt(node, Wallet.of_root(patient.root).identity)
            except Refused as refusal:
                return web.Response(status=503, text=f"The node cannot provide the receipt: {refusal}\n")
        if receipt is None:
            return web.Response(status=404, text="Nobody has asked for the patient's records yet.\n")
        return web.Response(body=receipt, content_type="application/octet-stream")

    admission_lock = asyncio.Lock()

    async def admit(request: web.Request) -> web.StreamResponse:
        if request.headers.get("Origin") != f"http://{request.host}":
            return web.Response(status=403, text="Only the demo's own page can send the messages.\n")
        patient = state.roles.get(PATIENT_ROLE)
        if patient is None or not patient.root or admission_lock.locked():
            return web.Response(status=409, text="The demo is busy. Try again in a moment.\n")
        async with admission_lock:
            node = (await asyncio.to_thread(open_cluster, folder))[DemoSite.UNIVERSITY]
            try:
                await admission.admit(node, Wallet.of_root(patient.root).identity)
            except Refused as refusal:
                return web.Response(status=503, text=f"{refusal}\n")
        return web.Response(status=204)

    application = web.Application(middlewares=[_local_only])
    application.add_routes(
        [
            web.get("/roles.json", serve_roles),
            web.get(RECEIPT_PATH, serve_receipt),
            web.post(ADMISSION_PATH, admit),
            *(web.get(path, serve_file) for path in FILES),
        ]
    )
    runner = web.AppRunner(application, access_log=None)
    await runner.setup()
    try:
        sockets = listen(LOOPBACK, state.port)
        for socket in sockets:
            await web.SockSite(runner, socket).start()
        yield f"http://{LOOPBACK}:{sockets[0].getsockname()[1]}/"
    finally:
        await runner.cleanup()
