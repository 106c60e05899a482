"""The reading client of `fhir_isolation`. It is a process of its own, so that the writing clients cannot delay it.

It takes its job as a JSON line, prints an empty line when it has warmed up, and finally prints the reads' durations.
"""

from __future__ import annotations

import itertools
import json
import os
import sys
import time
from http.client import HTTPConnection
from typing import Final
from urllib.parse import urlsplit

from consilium.runtime import scheduling

PAUSE_S: Final = 0.005


def main() -> None:
    """Read until the job's time has passed."""
    job = json.loads(sys.stdin.readline())
    os.sched_setaffinity(0, [job["core"]])
    scheduling.prefer_quick_wake_ups()
    url = urlsplit(job["url"])
    connection = HTTPConnection(url.netloc)

    def read(path: str) -> float:
        started_s = time.perf_counter()
        connection.request("GET", f"{url.path}/{path}", headers=job["headers"])
        response = connection.getresponse()
        body = response.read()
        if response.status != 200:
            raise RuntimeError(f"{path}: {response.status} {body[:500]!r}")
        return time.perf_counter() - started_s

    for path in [job["first_path"], *job["paths"]]:
        read(path)
    print(flush=True)
    durations_s, end_s, paths = [], time.perf_counter() + job["seconds"], itertools.cycle(job["paths"])
    while time.perf_counter() < end_s:
        time.sleep(PAUSE_S)
        durations_s.append(read(next(paths)))
    print(json.dumps(durations_s))


if __name__ == "__main__":
    main()
