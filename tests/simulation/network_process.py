"""Run `scripts/simulate --network` several times in one process, as that command does for a range of seeds.

A new process spends five seconds on imports and empty caches, which is longer than most stories take. As a program,
this module reads the options of one run from each input line, and answers with a line of JSON.
"""

import io
import json
import os
import subprocess
import sys
from contextlib import redirect_stdout

from tests.support.suites import PROJECT


class NetworkSimulator:
    """A simulator process that starts on first use. A failure ends it, so that the next story gets a new one."""

    def __init__(self):
        self._process = None

    def report_of(self, options):
        """Run the simulator, assert that it succeeds, and return its report. Pytest shows its standard error."""
        self._process = self._process or subprocess.Popen(
            [sys.executable, "-m", __spec__.name],
            cwd=PROJECT,
            env=os.environ | {"PYTHONHASHSEED": "0"},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        try:
            print(options, file=self._process.stdin, flush=True)
            status, output = json.loads(self._process.stdout.readline() or '[1, "The process ended."]')
            assert status == 0, f"`scripts/simulate --network {options}` failed:\n{output}"
        except BaseException:
            self.close()
            raise
        return json.loads(output)

    def close(self):
        process, self._process = self._process, None
        if process is not None:
            with process:
                process.kill()


def serve():
    from scripts.tooling.simulation.stories import main

    for options in sys.stdin:
        with redirect_stdout(io.StringIO()) as output:
            status = main([*options.split(), "--json"])
        print(json.dumps([status, output.getvalue()]), flush=True)


if __name__ == "__main__":
    serve()
