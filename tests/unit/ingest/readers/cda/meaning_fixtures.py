"""Fixtures and sample data that `test_meaning.py` shares with other test modules."""

from __future__ import annotations

import json
from contextlib import closing

from consilium.ingest.readers.cda.reader import ClinicalDocuments
from consilium.ingest.readers.content import in_memory


def read(text, zone=None):
    with closing(in_memory(text.encode())) as content:
        (found,) = ClinicalDocuments(zone).read(content)
    resources = [json.loads(one.raw, parse_float=str) for one in found.items]
    return resources, [one for one in found.unconverted if one.is_clinical]
