"""Workers read the same parts and find the same problems as a single process."""

from __future__ import annotations

import json
import pickle
from concurrent.futures import Executor, Future
from contextlib import closing

from consilium.cli.records.import_report import outcome_value
from consilium.ingest.readers import input_files, parallel
from consilium.runtime.workers import Workers
from consilium.testkit.synthetic.patients import generate_bundle
from tests.unit.ingest.sources import export, observation, person, report


class Pickling(Executor):
    """Runs each call at once, on copies that have been pickled as they would be for a process."""

    def __init__(self):
        self.results = []

    def submit(self, *call):
        work, *arguments = pickle.loads(pickle.dumps(call))
        future = Future()
        future.set_result(pickle.loads(pickle.dumps(work(*arguments))))
        self.results.append(future.result())
        return future


def test_parallel_reading_gives_the_same_results_as_serial_reading(tmp_path, monkeypatch):
    monkeypatch.setattr(input_files, "PARALLEL_BYTES_MIN", 0)
    monkeypatch.setattr(parallel, "BATCH_BYTES", 500)
    lines = [person("300"), *(observation(f"o{one}", one, subject="p300") for one in range(6))]
    lines[3]["status"] = "done"
    files = {
        "a.json": generate_bundle(1, 8),
        "b.json": export(
            person("100"), person("200"), observation("x", 1), observation("y", 1, status="done")
        ),
        "c.json": b"{",
        "d.json": json.dumps(observation("alone", 1, subject="p300")).encode(),
        "e.ndjson": "\n".join([*map(json.dumps, lines), "{broken"]).encode(),
        "f.hl7": report(7, "F", {"2345-7": 5}).encode(),
        "g.json": generate_bundle(2, 8),
    }
    for name, content in files.items():
        (tmp_path / name).write_bytes(content)

    def read(workers):
        with closing(input_files.Reader(workers=workers)) as reader:
            found = reader.read([tmp_path])
            parts = [(one.path, one.sha256, one.patient_file, one.chart, one.bundle) for one in found.parts]
            return parts, [outcome_value(one) for one in found.outcomes]

    executor = Pickling()
    assert read(Workers(executor, 2)) == read(None)
    assert {type(one).__name__ for one in executor.results} == {"NoneType", "_ReadBundle", "list"}
