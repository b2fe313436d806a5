"""The engine of Acked, which runs scenarios, records them, checks them and writes reports.

The subpackages are layers, from `cli` at the top to `history` at the bottom. Every layer may import the modules
that are directly in this package.
"""
