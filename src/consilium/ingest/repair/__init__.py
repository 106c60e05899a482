"""Repair a chart by converting its stored originals again.

`originals` reads them, `replay` builds the chart that today's converters would give, and `plan` compares the two
charts.
"""
