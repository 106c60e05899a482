"""A chart on a page: an International Patient Summary (IPS) of what an asker may read.

`words` says what an author's resource tells, `sections` which resources stand in which section, and `document` makes
a Bundle of them.
"""
