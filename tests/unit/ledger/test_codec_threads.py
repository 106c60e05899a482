"""Several threads decode a new type at once. msgspec before 0.23 crashes the process, so a subprocess runs the test."""

from __future__ import annotations

import subprocess
import sys

import pytest

pytestmark = pytest.mark.integration

PROGRAM = """
import sys
import threading
from types import SimpleNamespace
import msgspec
from consilium.database.connection import DatabaseTransaction
from consilium.ledger import codec

decode = {
    "codec": lambda raw, kind: codec.decode(raw, kind, 10_000),
    "library": lambda raw, kind: msgspec.msgpack.decode(raw, type=kind),
    "database": lambda raw, kind: DatabaseTransaction.unpack(SimpleNamespace(decrypt=bytes), raw, kind),
}[sys.argv[1]]
sys.setswitchinterval(1e-6)
INNER = "class Inner(codec.Wire, frozen=True):\\n" + "".join(f"    a{i}: 'int'\\n" for i in range(30))
OUTER = "class Outer(codec.Wire, frozen=True):\\n" + "".join(f"    b{i}: 'Inner'\\n" for i in range(5))

for _ in range(40):
    exec(INNER + OUTER)
    value = Outer(*[Inner(*range(30)) for _ in range(5)])
    raw, found, together = codec.encode(value), [], threading.Barrier(4)

    def meet():
        together.wait()
        found.append(decode(raw, Outer))

    threads = [threading.Thread(target=meet) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert found == [value] * 4
"""


@pytest.mark.parametrize("decoder", ["codec", "database", "library"])
def test_threads_can_decode_a_new_type_concurrently(decoder: str) -> None:
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM, decoder], capture_output=True, text=True, check=False
    )
    assert (done.returncode, done.stderr) == (0, "")
