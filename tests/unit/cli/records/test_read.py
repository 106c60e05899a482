"""What `records read` writes and says beside the records."""

from __future__ import annotations

import io
import json
from pathlib import Path

from rich.console import Console

from consilium.cli.records import read as records
from consilium.client.crypto.envelope import HeaderFields, SignedHeader
from consilium.client.documents import part2_notice
from consilium.client.operations.charts.access import Opened


def test_the_substance_use_notice_appears_in_the_index_and_on_the_terminal(tmp_path: Path) -> None:
    found = records._ReadResults()
    for number, labels in enumerate([("N",), ("R", "SUD"), ("R", "ETH")]):
        fields = HeaderFields("Condition", str(number), "application/fhir+json", labels=labels)
        header = SignedHeader(fields, 2, bytes(32), bytes(64))
        found.files.append(records._write_record(Opened(bytes([number]) * 16, b"{}", header), tmp_path))
    records._write_index(found, tmp_path)
    index = json.loads((tmp_path / "index.json").read_bytes())
    assert [one["notice"] for one in index] == [None, part2_notice.NOTICE, part2_notice.NOTICE]
    said = io.StringIO()
    records._show_reading(Console(file=said, width=200), found, tmp_path)
    assert f"2 of them have a notice in index.json: {part2_notice.NOTICE}" in said.getvalue()
