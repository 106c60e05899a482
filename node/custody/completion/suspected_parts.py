"""Find the records that may be parts of an erased record, although nothing proves it any more.

For example, an earlier release erased a letter, and with it the only reference to its PDF. A file that no record names
may be that PDF, or a document of its own. Only the patient can tell, so no node erases such a record automatically.
"""

from __future__ import annotations

from collections.abc import Collection

from consilium.client.operations.charts.family import Family
from consilium.client.operations.charts.record_links import is_stored_part
from consilium.contracts.erasure.erasure_types import Erasure


def suspected_parts(family: Family, erased_ids: Collection[bytes], erasure: Erasure) -> set[bytes]:
    """Return the known and the possible parts of an author's erased records. The family's chart has only its links."""
    chart, selection = family.chart, family.select("erase")
    part_ids = set(selection.taken).union(*map(chart.with_content, selection.doubtful))
    if all(record_id in chart.links or is_stored_part(record_id) for record_id in erased_ids):
        return part_ids
    living_links = {
        record_id: links for record_id, links in chart.links.items() if record_id in chart.living_ids
    }
    named_file_ids = chart.versions(
        file_id
        for record_id, links in living_links.items()
        for url in (*links.attachments, *links.mentions)
        for file_id in chart.files(record_id, url)
    )
    other_bundles = {
        line.bundle for line in chart.lines.values() if line.erased and line.record not in erased_ids
    }
    for record_id, links in living_links.items():
        # Another erasure in an original's own bundle explains its missing record, and covers that original.
        is_orphaned_original = chart.lines[record_id].bundle not in other_bundles and not all(
            chart.targets(record_id, name) for name in links.converted
        )
        # A file from `records send` is no resource, and is always a document of its own.
        is_unnamed_file = (
            erasure.records is not None
            and (links.header.resource_type, links.header.media_type) == ("Binary", "application/fhir+json")
            and record_id not in named_file_ids
            and chart.lines[record_id].anchored_ms <= (erasure.carried_out_ms or 0)
        )
        if is_unnamed_file or is_orphaned_original:
            part_ids |= chart.with_content(record_id)
    return part_ids
