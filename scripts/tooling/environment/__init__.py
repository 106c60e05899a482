"""Find a Python, and build the virtual environment that the commands use."""
