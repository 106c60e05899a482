"""Readings from home devices, checked for gaps and added to the chart daily."""
