"""A real Orthanc server, whose only DICOMweb settings are those of the imaging guide."""

import asyncio
import json
import re
import shutil
import socket
import subprocess
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

import aiohttp
import psutil
import pytest

from consilium.runtime.retry import Retry

GUIDE = Path(__file__).parents[3] / "docs/guides/integrators/imaging.md"
STARTUP = Retry(first_s=0.1, max_s=0.5, within_s=60)
LOOPBACK_ONLY = """
#include <netinet/in.h>
#include <sys/syscall.h>
#include <unistd.h>
int bind(int socket, const struct sockaddr *address, socklen_t length) {
    if (address->sa_family == AF_INET) ((struct sockaddr_in *)address)->sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    return syscall(SYS_bind, socket, address, length);
}
"""
"""Orthanc 1.10 has no setting for its listening address, so this library replaces it."""


@dataclass
class Orthanc:
    url: str
    pid: int
    http: aiohttp.ClientSession

    async def call(self, method, path, body=None, status=200):
        """Call Orthanc's REST API, and return its JSON or its bytes."""
        content = body if body is None or isinstance(body, bytes) else json.dumps(body)
        async with self.http.request(method, self.url + path, data=content) as response:
            answer = await response.read()
            assert response.status == status, (response.status, answer)
            return json.loads(answer) if "json" in response.content_type else answer

    async def is_ready(self):
        with suppress(aiohttp.ClientConnectionError):
            return "dicom-web" in await self.call("GET", "/plugins")
        return False


def _prepare(folder, program, gateway_origin, user, password):
    """Write the settings and the library that keeps Orthanc on loopback, and return a free port."""
    folder.mkdir(parents=True, exist_ok=True)
    compiler = ["cc", "-shared", "-fPIC", "-o", folder / "loopback.so", "-x", "c", "-"]
    subprocess.run(compiler, input=LOOPBACK_ONLY, text=True, check=True)
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    settings = re.search(r"```json\n(.*?)```", GUIDE.read_text(), re.DOTALL)[1]
    for example, value in (("https://gateway.example", gateway_origin), ("pacs", user), ("SECRET", password)):
        assert example in settings
        settings = settings.replace(example, value)
    installation = {
        "Plugins": [str(Path(program).parents[1] / "share/orthanc/plugins/libOrthancDicomWeb.so")],
        "StorageDirectory": str(folder / "storage"),
        "HttpPort": port,
        "DicomServerEnabled": False,
    }
    (folder / "orthanc.json").write_text(json.dumps(installation | json.loads(settings)))
    return port


@asynccontextmanager
async def running_orthanc(folder, gateway_origin, user, password):
    """Start Orthanc, which knows the gateway as the server `consilium`."""
    if (program := shutil.which("Orthanc")) is None:
        pytest.skip("Orthanc is not on PATH: run .ci/install-tools")
    port = await asyncio.to_thread(_prepare, folder, program, gateway_origin, user, password)
    environment = {"LD_PRELOAD": str(folder / "loopback.so"), "LC_ALL": "C.UTF-8"}
    process = await asyncio.create_subprocess_exec(
        program, folder / "orthanc.json", env=environment, cwd=folder
    )
    try:
        connector = aiohttp.TCPConnector(force_close=True)  # Orthanc drops idle connections within a second.
        async with aiohttp.ClientSession(
            connector=connector, timeout=aiohttp.ClientTimeout(total=1_800)
        ) as http:
            orthanc = Orthanc(f"http://127.0.0.1:{port}", process.pid, http)
            assert await STARTUP.poll(orthanc.is_ready)
            assert {link.laddr.ip for link in psutil.Process(process.pid).net_connections()} == {"127.0.0.1"}
            yield orthanc
    finally:
        with suppress(ProcessLookupError):
            process.kill()
        await process.wait()
