"""The examples of the pages run as they stand there, on one network.

Every coroutine of a page's Python blocks becomes a test here. A page is read from top to bottom, so its blocks share
one namespace, and a block that begins with a file's name is that file. What a coroutine takes as arguments is a
fixture: the plugin's `consilium_cluster`, or one of those below.
"""

from __future__ import annotations

import asyncio
import inspect
import re
from collections.abc import Iterator
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest

from consilium import sdk
from consilium.client import wallet
from consilium.client.rpc import RpcClient
from consilium.client.session import Session
from consilium.testkit.shared_cluster import SharedCluster
from consilium.testkit.synthetic.patients import generate_bundle
from tests.architecture.rules import PROJECT

PASSPHRASE = "a sentence of several words"
BLOCK = re.compile(r"^```python\n(.*?)^```$", re.DOTALL | re.MULTILINE)
FILE = re.compile(r"# (\w+\.py)\n")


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
