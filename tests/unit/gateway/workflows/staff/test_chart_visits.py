"""The gateway remembers when each reader last opened a chart."""

from consilium.gateway.workflows.staff.patients import VISIT_PAUSE_MS_MAX, record_visit
from consilium.runtime.clock import wall_ms

LEE, MOSS, ADA, BEN = b"l" * 16, b"m" * 16, "ab" * 16, "cd" * 16


def test_a_short_pause_continues_a_visit_and_a_long_one_starts_another(database):
    first_ms = wall_ms()
    second_ms = first_ms + 2 * VISIT_PAUSE_MS_MAX
    assert record_visit(database, LEE, ADA, first_ms) is None
    assert record_visit(database, LEE, ADA, second_ms) == first_ms
    assert record_visit(database, LEE, ADA, second_ms + 1) == first_ms
    assert record_visit(database, LEE, ADA, second_ms + 2 * VISIT_PAUSE_MS_MAX) == second_ms + 1
    assert record_visit(database, MOSS, ADA, second_ms) is None
    assert record_visit(database, LEE, BEN, second_ms) is None
