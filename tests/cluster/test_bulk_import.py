"""`records import` with worker processes on a real cluster."""

from __future__ import annotations

from concurrent.futures import ProcessPoolExecutor

import pytest

from consilium.cli.records import import_run
from consilium.client.events import wait_until_visible
from consilium.client.operations.network.history import records_of
from consilium.ingest import bulk
from consilium.ingest.readers import input_files
from consilium.runtime import workers
from consilium.testkit.local_cluster import LocalCluster
from consilium.testkit.synthetic.patients import generate_bundle
from tests.cluster.desk import Desk

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]


async def test_bulk_import_validates_and_records_patient_groups_in_worker_processes(tmp_path, monkeypatch):
    monkeypatch.setattr(workers, "WORKERS_MAX", 2)
    monkeypatch.setattr(input_files, "PARALLEL_BYTES_MIN", 0)
    monkeypatch.setattr(import_run, "WORKER_RESOURCES_MIN", 0)
    monkeypatch.setattr(bulk, "GROUP_PATIENTS_MAX", 2)
    submit, submitted = ProcessPoolExecutor.submit, []
    monkeypatch.setattr(
        ProcessPoolExecutor, "submit", lambda pool, *call: submitted.append(call) or submit(pool, *call)
    )
    (tmp_path / "export").mkdir()
    for number, (seed, size) in enumerate([(1, 5), (2, 6), (3, 7), (4, 8), (1, 9)]):
        (tmp_path / "export" / f"{number}.json").write_bytes(generate_bundle(seed, size))

    async with LocalCluster(2) as cluster:
        desk = Desk(cluster, tmp_path)
        command = ("records", "import", str(tmp_path / "export"), "--node", desk.node(0))
        command += ("--patients", str(cluster.nodes[0].path / "patients"))
        results = await desk.run(*command)
        assert len(submitted) == 5 + 2, "five files and two groups"
        assert [(len(one["records"]), one["known"]) for one in results] == [
            (5, 0),
            (6, 0),
            (7, 0),
            (8, 0),
            (4, 5),
        ]
        assert results[0]["patient"] == results[4]["patient"]
        await wait_until_visible(*cluster.clients, height=max(one["height"] for one in results))
        charts = [await records_of(cluster.clients[1], bytes.fromhex(one["patient"])) for one in results[:4]]
        assert [len(one) for one in charts] == [9, 6, 7, 8]
