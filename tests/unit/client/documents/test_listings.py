"""A listing describes a resource without its files, and the files can be put back."""

import base64
import json

import pytest

from consilium.client.content_ids import (
    CONTENT_URN,
    content_ids_in,
    is_content,
    is_listing,
    listing_id,
    new_content_id,
)
from consilium.client.documents import listings

RECORD_ID = bytes(range(16))


def document(*sizes):
    files = [{"contentType": "image/png", "data": base64.encodebytes(bytes(size)).decode()} for size in sizes]
    elements = {"status": "current", "subject": {"display": 'A "data": "[{'}}
    return {
        "resourceType": "DocumentReference",
        **elements,
        "content": [{"attachment": file} for file in files],
    }


@pytest.mark.parametrize("size", [30_000, 30_001, 30_002])
def test_a_listing_has_exact_sizes_and_can_be_restored(size):
    sent = document(10, size)
    listed = json.loads(listings.resource_listing(RECORD_ID, json.dumps(sent).encode()))["listing"]
    large_file = {"contentType": "image/png", "url": f"Binary/{RECORD_ID.hex()}.1", "size": size}
    assert listed["content"] == [sent["content"][0], {"attachment": large_file}]
    assert listings.with_files(listed, listings.files_in(RECORD_ID, sent)) == sent


@pytest.mark.parametrize("indent", [None, 2])
def test_a_preview_lists_a_document_only_if_it_has_the_status(indent):
    sent = document(10, 30_000)
    preview = json.dumps(sent, indent=indent).encode()[:9_000]
    listed = json.loads(listings.preview_listing(RECORD_ID, preview, 40_000))["listing"]
    assert (listed["subject"], listed["meta"]) == (sent["subject"], {"tag": [listings.SUBSETTED]})
    assert listed["content"][1]["attachment"]["url"] == f"Binary/{RECORD_ID.hex()}.1"
    assert listings.preview_listing(RECORD_ID, preview.replace(b"status", b"language"), 40_000) is None


def test_ids_tell_listings_and_content_from_other_records():
    record_ids = [RECORD_ID, listing_id(RECORD_ID), new_content_id()]
    assert list(map(is_listing, record_ids)) == [False, True, False]
    assert list(map(is_content, record_ids)) == [False, False, True]
    assert (
        content_ids_in(" ".join(CONTENT_URN + record_id.hex() for record_id in record_ids).encode())
        == record_ids[2:]
    )
