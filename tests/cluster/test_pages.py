"""The examples of the pages run as they stand there, on one network.

Every coroutine of a page's Python blocks becomes a test here. A page is read from top to bottom, so its blocks share
one namespace, and a block that begins with a file's name is that file. What a coroutine takes as arguments is a
fixture: the plugin's `consilium_cluster`, or one of those below.

The shell commands of "Connect an EHR", and of the guides that continue it, run on the same network.
"""

from __future__ import annotations

import asyncio
import inspect
import json
import os
import re
import signal
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest

from consilium import sdk
from consilium.client import wallet
from consilium.client.rpc import RpcClient
from consilium.client.session import Session
from consilium.config.simulated_clock import clock_environment
from consilium.testkit.shared_cluster import SharedCluster
from consilium.testkit.synthetic.patients import generate_bundle
from tests.architecture.rules import PROJECT
from tests.support.running import preloaded

PASSPHRASE = "a sentence of several words"
BLOCK = re.compile(r"^```python\n(.*?)^```$", re.DOTALL | re.MULTILINE)
FILE = re.compile(r"# (\w+\.py)\n")
END_OF_BLOCK = "-- end of block --"
OUTPUT_BYTES_MAX = 2**20


def _blocks(page: str) -> Iterator[tuple[str, str]]:
    """Each block, padded so that its lines have the page's numbers; and the name of the file that it is, if any."""
    text = (PROJECT / page).read_text(encoding="utf-8")
    for found in BLOCK.finditer(text):
        file = FILE.match(found[1])
        yield "\n" * text.count("\n", 0, found.start(1)) + found[1], file[1] if file else ""


def _examples(page: str) -> dict[str, Any]:
    """The page's coroutines, as pytest finds tests."""
    module = ModuleType(Path(page).stem)
    for source, file in _blocks(page):
        if not file:
            exec(compile(source, PROJECT / page, "exec", dont_inherit=True), module.__dict__)
    own = {
        name: one for name, one in vars(module).items() if getattr(one, "__module__", "") == module.__name__
    }
    return {
        f"test_{module.__name__}_{name.removeprefix('test_')}": one
        for name, one in own.items()
        if inspect.iscoroutinefunction(one)
    }


globals().update(_examples("README.md"))
globals().update(_examples("docs/internals/testing.md"))
globals().update(_examples("docs/guides/integrators/sdk.md"))


@pytest.fixture(scope="module")
def _consilium_network(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SharedCluster]:
    """Of these pages alone: one of their examples lets weeks pass, and browsers follow this computer's clock."""
    with SharedCluster(folder=tmp_path_factory.mktemp("pages") / "cluster") as cluster:
        yield cluster


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Where the examples run: with the files that the pages have the reader save, and a chart."""
    for source, file in _blocks("docs/internals/testing.md"):
        if file:
            (tmp_path / file).write_text(source)
    (tmp_path / "ada.json").write_bytes(generate_bundle(2))
    monkeypatch.chdir(tmp_path)
    return tmp_path


@pytest.fixture
def addresses(
    consilium_cluster: SharedCluster, folder: Path, capsys: pytest.CaptureFixture[str]
) -> Iterator[list[str]]:
    """Those of the nodes. Ada's wallet is at hand, and her chart is not empty: whoever asks for this shows it."""
    ada, ward = consilium_cluster.patient, consilium_cluster.session(0)
    wallet.save(ada.wallet, folder / "ada.wallet", PASSPHRASE)
    asyncio.run(sdk.fhir.import_bundle(ward, ada.wallet, generate_bundle(2, 5)))
    yield [node.url() for node in consilium_cluster.nodes]
    assert '"resourceType"' in capsys.readouterr().out


@pytest.fixture
def ada(consilium_cluster: SharedCluster) -> Session:
    return consilium_cluster.patient


@pytest.fixture
def hospital(consilium_cluster: SharedCluster) -> Session:
    return consilium_cluster.session(0)


@pytest.fixture
def clinic(consilium_cluster: SharedCluster) -> Session:
    return consilium_cluster.session(1)


@pytest.fixture
def custodians(consilium_cluster: SharedCluster) -> list[RpcClient]:
    return consilium_cluster.clients


def _guide_blocks(name: str, language: str = "sh") -> list[str]:
    """Return the code blocks of an integrators' guide that are marked with this language."""
    text = (PROJECT / "docs/guides/integrators" / name).read_text(encoding="utf-8")
    blocks = re.findall(r"^```(\w*)\n(.*?)^```$", text, re.DOTALL | re.MULTILINE)
    return [source for marker, source in blocks if marker == language]


@asynccontextmanager
async def _terminal(cluster: SharedCluster) -> AsyncIterator[Callable[[str], Awaitable[str]]]:
    """Provide a function that runs commands in one shell and returns their output. A failed command fails the test."""
    environment = clock_environment(cluster.folder, cluster.nodes[0].config())
    shell = await asyncio.create_subprocess_exec(
        *("bash", "-e", "-o", "pipefail"),
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
        env={**environment, "PATH": preloaded.search_path()},
        limit=OUTPUT_BYTES_MAX,
        process_group=0,
    )

    async def run(commands: str) -> str:
        assert shell.stdin is not None
        assert shell.stdout is not None
        await sdk.wait_until_visible(*cluster.clients)
        shell.stdin.write(f"{{\n{commands}\n}} < /dev/null\necho '{END_OF_BLOCK}'\n".encode())
        try:
            output = await shell.stdout.readuntil(f"{END_OF_BLOCK}\n".encode())
        except asyncio.IncompleteReadError as error:
            pytest.fail(f"{commands}\n{error.partial.decode()}")
        return output.decode().removesuffix(f"{END_OF_BLOCK}\n")

    try:
        yield run
    finally:
        with suppress(ProcessLookupError):
            os.killpg(shell.pid, signal.SIGTERM)
        await shell.communicate()


@pytest.mark.timeout(300)
async def test_the_ehr_walkthrough_shares_a_record_with_another_institution(
    consilium_cluster: SharedCluster, folder: Path
) -> None:
    _install, start, enrol, gateway, write, wait, consent, read, stop = _guide_blocks("connect-an-ehr.md")
    # The running cluster stands in for these commands, which test_path.py runs.
    assert start == "consilium cluster create demo\nconsilium cluster start demo\n"
    (folder / "demo").symlink_to(consilium_cluster.folder)
    async with _terminal(consilium_cluster) as run:
        await run(enrol)
        await run(gateway)
        written = await run(write)
        assert '"valueInteger": 72' in written
        assert '"mode": "outcome"' in written
        await run(wait)
        await run(consent)
        assert "on the patient's consent" in await run(read)
        index = json.loads((folder / "chart/index.json").read_text())
        assert sorted(record["resource_type"] for record in index) == ["Observation", "Patient"]

        (correct,), (search, upload) = _guide_blocks("writing.md"), _guide_blocks("endpoint.md")
        await run(correct)
        assert '"valueInteger":61' in await run(search)
        (folder / "gait.mp4").write_bytes(bytes(1_000))
        assert '"contentType":"video/mp4"' in (await run(upload)).replace(" ", "")
        read_ward, export_ward = _guide_blocks("bulk-data.md")
        assert '"family":"Example"' in (await run(read_ward)).replace(" ", "")
        assert "HTTP/1.1 202" in await run(export_ward)

        (folder / "result.hl7").write_text(_guide_blocks("hl7.md", "")[0])
        assert "DiagnosticReport" in await run(_guide_blocks("hl7.md")[0])
        await run(stop.replace("consilium cluster stop demo", 'wait "$GATEWAY"'))
