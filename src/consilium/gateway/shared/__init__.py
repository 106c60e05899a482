"""The parts that protocols and workflows share, such as open charts, the gate and stored files."""
