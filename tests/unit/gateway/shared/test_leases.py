"""A lease has one holder, and passes on when it expires or is released."""

from consilium.gateway.shared import leases
from consilium.gateway.shared.leases import LEASE_MS, Lease


def test_a_lease_passes_on_only_after_its_expiry_or_release(database, monkeypatch):
    now_ms = [0]
    monkeypatch.setattr(leases, "wall_ms", lambda: now_ms[0])
    monkeypatch.setattr(leases, "monotonic_s", lambda: now_ms[0] / 1_000)
    first, second = Lease(database, "job"), Lease(database, "job")

    def holders_after(milliseconds, *renewing):
        now_ms[0] += milliseconds
        for lease in renewing:
            lease.renew()
        return first.is_held, second.is_held

    assert holders_after(0, first, second) == (True, False)
    assert holders_after(LEASE_MS - 1, second, first) == (True, False)
    assert holders_after(LEASE_MS - 1, second) == (True, False)
    assert holders_after(1, second, first) == (False, True)
    second.release()
    assert holders_after(0, second, first) == (True, False)
