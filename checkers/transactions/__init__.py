"""Checks transaction isolation: finds anomalies, and reports the consistency models that they rule out.

`check` is the entry point, and docs/how-to/check-a-history.md has an example. The analysis is that of Elle
(Kingsbury and Alvaro, "Elle: Inferring Isolation Anomalies from Experimental Observations", 2020), on numpy
columns.
"""

from checkers.transactions.check import IsolationResult, check
from checkers.transactions.columns import NEVER, NIL, READ, WRITE, Builder, Transactions
from checkers.transactions.models import MODELS, NAMES, STRICTEST
from checkers.transactions.version_order import Inferences

__all__ = [
    "MODELS", "NAMES", "NEVER", "NIL", "READ", "STRICTEST", "WRITE", "Builder", "Inferences", "IsolationResult",
    "Transactions", "check",
]  # fmt: skip
