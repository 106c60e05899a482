"""Empty the caches of all simulated processes. A cache may forget any entry, so no answer may change."""

from __future__ import annotations

import gc

from consilium.gateway.shared.charts.cache import OpenCharts
from consilium.runtime.cache import BoundedCache, ExpiringCache


def empty_caches() -> None:
    """Find the caches among the program's objects, so that a new one needs no registration."""
    classes = {OpenCharts, ExpiringCache, BoundedCache, *BoundedCache.__subclasses__()}
    for cache in [instance for instance in gc.get_objects() if type(instance) in classes]:
        if isinstance(cache, OpenCharts):
            cache.close_all()
        else:
            for key in list(cache):
                cache.pop(key, None)
