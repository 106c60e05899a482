"""A directory of care: services, clinicians, prices, accepted plans and free slots."""
