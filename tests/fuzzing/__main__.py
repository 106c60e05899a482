"""Fuzz running hospitals, and print a report as JSON.

    python -m tests.fuzzing HOSPITALS_FILE SEED COUNT [FUZZER...]

The fuzzers have a process of their own, because importing schemathesis changes Hypothesis for the whole process.
"""

from __future__ import annotations

import json
import pickle
import sys
from pathlib import Path
from random import Random

from hypothesis.internal.conjecture import providers

from consilium.runtime.garbage_collection import tune_garbage_collector
from tests.fuzzing import applications, gateway, mllp, rpc
from tests.fuzzing.client import Client, Report

FUZZERS = {"applications": applications.fuzz, "gateway": gateway.fuzz, "mllp": mllp.fuzz, "rpc": rpc.fuzz}


def main(hospitals_file: str, seed: str, count: str, *names: str) -> None:
    # Hypothesis would also draw constants from every imported module, including their URLs.
    providers._get_local_constants = lambda: providers._local_constants
    tune_garbage_collector()
    report = Report()
    for index, hospital in enumerate(pickle.loads(Path(hospitals_file).read_bytes())):
        client = Client(hospital, Random(f"{seed} {index}"), report)
        gateway.learn(client)
        for name in names or FUZZERS:
            client.rng.seed(f"{seed} {index} {name}")
            FUZZERS[name](client, int(count))
    json.dump(vars(report), sys.stdout)


if __name__ == "__main__":
    main(*sys.argv[1:])
