"""Relay operations that home users signed with their own keys, as transactions of this node's institution."""
