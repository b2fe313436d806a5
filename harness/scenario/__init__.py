"""A scenario describes a run. This package loads and validates scenarios, and has built-in and generated ones."""
