"""A node's configuration file and the layout of its folder."""
