"""The review queue, which keeps whatever a source delivered that is not completely in a chart.

`items` defines what is held, `store` keeps it, and `erasure` removes it with its patient. `gateway.review` carries out
the staff's decisions.
"""
