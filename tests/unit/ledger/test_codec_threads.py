"""Two threads that meet a type for the first time: what goes wrong there ends the process, so another one tries it."""

from __future__ import annotations

import subprocess
import sys

import pytest

pytestmark = pytest.mark.integration

PROGRAM = """
import sys
import threading
from consilium.ledger import codec

sys.setswitchinterval(1e-6)
INNER = "class Inner(codec.Wire, frozen=True):\\n" + "".join(f"    a{i}: 'int'\\n" for i in range(30))
OUTER = "class Outer(codec.Wire, frozen=True):\\n" + "".join(f"    b{i}: 'Inner'\\n" for i in range(5))

for _ in range(40):
    exec(INNER + OUTER)
    value = Outer(*[Inner(*range(30)) for _ in range(5)])
    raw, found, together = codec.encode(value), [], threading.Barrier(4)

    def meet():
        together.wait()
        found.append(codec.decode(raw, Outer, 10_000))

    threads = [threading.Thread(target=meet) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert found == [value] * 4
"""


def test_threads_may_meet_a_type_together() -> None:
    done = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")
