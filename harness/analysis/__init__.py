"""From what a run recorded, or from anyone's history, to a verdict."""
