"""`deploy/nginx` before a node and its FHIR endpoint: pages, calls, events and charts by names with a certificate."""

from __future__ import annotations

import asyncio
import json
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import aiohttp

from consilium.client.rpc import RpcClient
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.endpoint import endpoint_of
from tests.support.deployed import nginx_for, program
from tests.support.servers.certificates import self_signed

RECORDS, FHIR = "records.st-anna.example", "fhir.st-anna.example"
START_S = 60.0


@asynccontextmanager
async def _nginx(config: Path, port: int) -> AsyncIterator[None]:
    process = await asyncio.create_subprocess_exec(
        program("nginx"), "-c", str(config), "-p", str(config.parent)
    )
    try:
        async with asyncio.timeout(START_S):
            while True:
                assert process.returncode is None, "nginx ended"
                try:
                    _, writer = await asyncio.open_connection("127.0.0.1", port)
                except OSError:
                    await asyncio.sleep(0.02)  # only trying tells
                    continue
                writer.close()
                break
        yield
    finally:
        if process.returncode is None:
            process.terminate()
        await process.wait()


async def test_a_node_is_served_behind_nginx(tmp_path: Path, reserved_port) -> None:
    program("nginx")
    certificate = self_signed(tmp_path)
    tls = ssl.create_default_context(cafile=certificate[0])
    tls.check_hostname = False
    plain, secure, fhir, portal = (reserved_port() for _ in range(4))
    settings = {"rpc": {"hosts": [RECORDS], "portal_host": "127.0.0.1", "portal_port": portal}}
    url = f"https://127.0.0.1:{secure}"
    async with (
        LocalCluster(nodes=1, settings=settings) as cluster,
        endpoint_of(cluster, 0, None, port=str(fhir), url=f"https://{FHIR}/fhir"),
    ):
        ports = {80: plain, 443: secure, 7400: portal, 7300: fhir}
        async with (
            _nginx(nginx_for(tmp_path, certificate, ports), secure),
            aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=tls)) as http,
        ):
            named = {"Host": RECORDS}
            async with http.get(
                f"http://127.0.0.1:{plain}/x?y", headers=named, allow_redirects=False
            ) as told:
                assert (told.status, told.headers["Location"]) == (301, f"https://{RECORDS}/x?y")
            async with http.get(f"{url}/healthz", headers=named) as told:
                assert (await told.json())["healthy"]
            async with http.get(f"{url}/metrics", headers=named) as told:
                assert told.status == 404
            # A page of this name calls, as a browser has it; one of another site is turned away by the node.
            call = {"jsonrpc": "2.0", "id": 1, "method": "node.status", "params": {}}
            for origin, status in ((f"https://{RECORDS}", 200), ("https://evil.example", 403)):
                async with http.post(f"{url}/rpc", json=call, headers={**named, "Origin": origin}) as told:
                    assert told.status == status, await told.text()
            async with http.ws_connect(
                f"{url}/rpc", headers={**named, "Origin": f"https://{RECORDS}"}
            ) as socket:
                await socket.send_str(json.dumps(call))
                assert json.loads((await socket.receive(timeout=START_S)).data)["id"] == 1
            async with http.get(f"{url}/fhir/metadata", headers={"Host": FHIR}) as told:
                statement = json.loads(await told.read())
                assert statement["implementation"]["url"] == f"https://{FHIR}/fhir"
            async with RpcClient(url, tls=tls) as client:
                assert (await client.call("node.status"))["height"] >= 0
