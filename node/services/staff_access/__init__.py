"""Apply the role policy to the keys with which staff call a node directly."""
