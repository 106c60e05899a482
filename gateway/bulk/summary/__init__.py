"""Generate an International Patient Summary (IPS) from the records that a requester may read.

`sections` assigns resources to sections, `words` renders them as text, and `document` builds the Bundle.
"""
