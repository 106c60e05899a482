"""The examples of docs/guides/integrators/browser.md run as they stand there, one after the other, on a real
network."""

from __future__ import annotations

import asyncio
import json
import re
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web

from consilium import sdk
from consilium.client.wallet import Wallet
from consilium.testkit.synthetic.patients import generate_bundle

PROJECT = Path(__file__).resolve().parents[2]
BLOCK = re.compile(r"^```js\n(.*?)^```$", re.DOTALL | re.MULTILINE)
PASSPHRASE = "a sentence of several words"
JOINED = "openCompartments(session"
"""In the block after which the hospital records something."""

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300), pytest.mark.extended]


async def test_the_javascript_client_examples_run_against_a_cluster(
    consilium_cluster: Any, node_program: Path, web_packages: None
) -> None:
    ward, clinic = consilium_cluster.session(0), consilium_cluster.session(1)

    async def enrol(request: web.Request) -> web.Response:
        await sdk.records.enrol_signed(ward, await request.json())
        return web.Response()

    async def record(request: web.Request) -> web.Response:
        wallet = Wallet.opened(await request.read(), PASSPHRASE)
        await sdk.fhir.import_bundle(ward, wallet, generate_bundle(seed=1), consilium_cluster.clients)
        return web.Response()

    app = web.Application()
    app.router.add_post("/enrol", enrol)
    app.router.add_post("/record", record)
    runner = web.AppRunner(app)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    host, port = runner.addresses[0][:2]
    given = {
        "nodes": [one.urls[0] for one in consilium_cluster.clients],
        "genesis": consilium_cluster.genesis_path.read_text("utf-8"),
        "hospital": ward.identity.hex(),
        "clinic": clinic.identity.hex(),
    }
    lines = [f"const {name} = {json.dumps(value)};" for name, value in given.items()]
    lines.append(
        f"const post = (path, body) => fetch(`http://{host}:{port}/${{path}}`, {{ method: 'POST', body }});"
    )
    lines.append("const sendToHospital = (signed) => post('enrol', JSON.stringify(signed));")
    for block in BLOCK.findall((PROJECT / "docs/guides/integrators/browser.md").read_text("utf-8")):
        lines.append(block)
        if JOINED in block:
            lines.append("await post('record', file);")
    lines.append("process.exit(0);")
    running = await asyncio.create_subprocess_exec(
        node_program,
        "--input-type=module",
        cwd=PROJECT / "web",
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    try:
        said, failed = await running.communicate("\n".join(lines).encode())
    finally:
        await runner.cleanup()
    assert (running.returncode, failed.decode()) == (0, "")
    assert f"{clinic.identity.hex()} deny active" in said.decode()
    assert "complete as of" in said.decode()
    assert "Observation" in said.decode()
