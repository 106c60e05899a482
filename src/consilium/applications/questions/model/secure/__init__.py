"""Secure aggregation of counts and regression models across three or more institutions."""
