"""The review queue, which stores incoming content that could not be recorded completely in a chart.

`items` defines what is held, `store` keeps it, and `erasure` removes it with its patient. `gateway.review` carries out
the staff's decisions.
"""
